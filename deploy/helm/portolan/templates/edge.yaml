{{- $edge := .Values.edge }}
{{- $name := include "portolan.name" . }}
{{- $http3 := and (include "portolan.tls" .) $edge.tls.http3 }}
{{- range $component := ternary (list "edge" "placement") (list "edge") .Values.placement.enabled }}
{{- $role := list $ $component $edge }}
{{- $config := include "portolan.edgeConfig" (list $ $component) }}
{{- $prefix := include "portolan.edgePrefix" (list $ $component) }}
{{- $isScaled := and (eq $component "edge") $edge.autoscaling.enabled }}
{{- $most := ternary $edge.autoscaling.maxReplicas (ternary $edge.replicas 1 (eq $component "edge")) $isScaled | int }}
---
{{ include "portolan.identity" $role }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "portolan.metadata" (list $ $component $component) | nindent 2 }}
data:
  edge.toml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "portolan.metadata" (list $ $component $component) | nindent 2 }}
spec:
  {{- if not $isScaled }}
  replicas: {{ $most }}
  {{- end }}
  {{- include "portolan.statefulSet" $role | nindent 2 }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: {{ ternary $edge.storage.whenScaled "Retain" (eq $component "edge") }}
  template:
    metadata:
      {{- include "portolan.podMetadata" (append $role $config) | nindent 6 }}
    spec:
      {{- include "portolan.pod" $role | nindent 6 }}
      # Includes 30 s for the handover of stored objects.
      terminationGracePeriodSeconds: {{ add $edge.lameDuckSeconds $edge.drainSeconds $edge.deregisterSeconds 45 }}
      initContainers:
        # Does nothing if the volume already holds this edge's valid certificate.
        - name: join
          args:
            - join
            - --token-file=/etc/portolan/join/token
            - --central={{ include "portolan.seeds" $ }}
            - --name={{ $prefix }}-$(POD_INDEX)
            - --out=/var/lib/portolan/credentials
            - --wait=5m
          {{- include "portolan.container" (list $ $edge) | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/portolan}
            - {name: join, mountPath: /etc/portolan/join, readOnly: true}
      containers:
        - name: edge
          args:
            - edge
            - --config=/etc/portolan/config/edge.toml
            {{- if $edge.meshServices.enabled }}
            {{- if not $edge.meshServices.domain }}
            {{- fail "edge.meshServices.domain: is required; name the DNS domain that has a record for each edge's Service" }}
            {{- end }}
            - --advertise={{ $prefix }}-$(POD_INDEX).{{ $edge.meshServices.domain }}:7400
            {{- else }}
            - --advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" $.Values.ipv6 }}:7400
            {{- end }}
            {{- include "portolan.logArguments" $ | nindent 12 }}
          {{- include "portolan.container" (list $ $edge) | nindent 10 }}
          {{- include "portolan.probes" $ | nindent 10 }}
          ports:
            - {name: mesh, containerPort: 7400, protocol: UDP}
            - {name: api, containerPort: 8080, protocol: TCP}
            {{- if $http3 }}
            - {name: http3, containerPort: 8080, protocol: UDP}
            {{- end }}
            - {name: metrics, containerPort: 9100, protocol: TCP}
          volumeMounts:
            - {name: data, mountPath: /var/lib/portolan}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/portolan/config, readOnly: true}
            {{- if $edge.tls.secretName }}
            - {name: tls, mountPath: /etc/portolan/tls, readOnly: true}
            {{- end }}
            {{- if ($edge.bucket).credentialSecret }}
            - {name: bucket, mountPath: /etc/portolan/bucket, readOnly: true}
            {{- end }}
            {{- with $edge.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: config
          configMap:
            name: {{ $name }}-{{ $component }}
        - name: join
          secret:
            secretName: {{ quote $edge.joinTokenSecret }}
            defaultMode: 288 # 0440
            # An edge that has joined restarts without the token.
            optional: true
        {{- with $edge.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with ($edge.bucket).credentialSecret }}
        - name: bucket
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with $edge.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if $edge.meshServices.enabled }}
{{- range $index := until $most }}
---
{{ include "portolan.meshService" (list $ $component $index (printf "%s-%d" $prefix $index) $edge.meshServices) }}
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "portolan.metadata" (list . "edge" "edge") | nindent 2 }}
spec:
  maxUnavailable: {{ $edge.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "portolan.selector" (list . "edge") | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "portolan.metadata" (list . "api" "edge") | nindent 2 }}
  {{- with $edge.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "portolan.serviceType" $edge.service | nindent 2 }}
  {{- if ne $edge.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ $edge.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "portolan.selector" (list . "edge") | nindent 4 }}
  ports:
    - {name: api, port: {{ include "portolan.clientPort" . }}, targetPort: api, protocol: TCP}
    {{- if $http3 }}
    - {name: http3, port: {{ include "portolan.clientPort" . }}, targetPort: http3, protocol: UDP}
    {{- end }}
