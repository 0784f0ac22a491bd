{{- if not (include "portolan.joins" .) }}
{{- $edge := .Values.edge }}
{{- $name := include "portolan.name" . }}
{{- $sharesPort := include "portolan.sharesPort" . }}
{{- range $component := ternary (list "edge" "placement") (list "edge") .Values.placement.enabled }}
{{- $role := list $ $component $edge }}
{{- $config := include "portolan.edgeConfig" (list $ $component) }}
{{- $prefix := include "portolan.edgePrefix" (list $ $component) }}
{{- $kind := ternary (include "portolan.edgeKind" $) "StatefulSet" (eq $component "edge") }}
{{- $hasVolume := eq $kind "StatefulSet" }}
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
kind: {{ $kind }}
metadata:
  {{- include "portolan.metadata" (list $ $component $component) | nindent 2 }}
spec:
  {{- if not $isScaled }}
  replicas: {{ $most }}
  {{- end }}
  {{- if $hasVolume }}
  {{- include "portolan.statefulSet" $role | nindent 2 }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: {{ ternary $edge.storage.whenScaled "Retain" (eq $component "edge") }}
  {{- else }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels:
      {{- include "portolan.selector" (list $ $component) | nindent 6 }}
  {{- end }}
  template:
    metadata:
      {{- include "portolan.podMetadata" (append $role $config) | nindent 6 }}
    spec:
      {{- include "portolan.pod" $role | nindent 6 }}
      # Includes 30 s for the handover of stored objects.
      terminationGracePeriodSeconds: {{ add $edge.lameDuckSeconds $edge.drainSeconds $edge.deregisterSeconds 45 }}
      initContainers:
        {{- with $edge.initContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        # Does nothing if the volume already holds this edge's valid certificate.
        - name: join
          args:
            - nodes
            - join
            - --token-file=/etc/portolan/join/token
            - --central={{ include "portolan.seeds" $ }}
            - --name={{ if $hasVolume }}{{ $prefix }}-$(POD_INDEX){{ else }}$(POD_NAME){{ end }}
            - --out=/var/lib/portolan/credentials
            - --wait=5m
          {{- include "portolan.container" (list $ $edge) | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/portolan}
            - {name: join, mountPath: /etc/portolan/join, readOnly: true}
      containers:
        # A patch cannot add or remove a second port 8080, but it replaces a container whose name changes.
        - name: {{ if $sharesPort }}edge{{ else }}gateway{{ end }}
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
          # Patches identify a port by its number alone. Services therefore target numbers, which need no entry here.
          ports:
            - {name: mesh, containerPort: 7400, protocol: UDP}
            - {name: api, containerPort: 8080, protocol: TCP}
            {{- if $sharesPort }}
            - {name: http3, containerPort: 8080, protocol: UDP}
            {{- else }}
            {{- if $edge.tls.acme }}
            - {name: acme, containerPort: 8088, protocol: TCP}
            {{- end }}
            {{- if ($edge.dns).zone }}
            - {name: dns, containerPort: 8053, protocol: UDP}
            {{- end }}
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
        {{- if not $hasVolume }}
        - name: data
          emptyDir:
            sizeLimit: {{ quote $edge.storage.size }}
        {{- end }}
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
{{- $api := deepCopy $edge.service }}
{{- if $sharesPort }}
{{- $_ := set $api.annotations "portolan/shared-port" (include "portolan.clientPort" .) }}
{{- end }}
---
{{ include "portolan.service" (list . "api" "edge" $api) }}
  ports:
    {{- if $sharesPort }}
    - {name: api, port: {{ include "portolan.clientPort" . }}, targetPort: api, protocol: TCP}
    - {name: http3, port: {{ include "portolan.clientPort" . }}, targetPort: http3, protocol: UDP}
    {{- else }}
    - {name: api, port: {{ include "portolan.clientPort" . }}, targetPort: 8080, protocol: TCP}
    {{- with include "portolan.http3Port" . }}
    - {name: http3, port: {{ . }}, targetPort: 8080, protocol: UDP}
    {{- end }}
    {{- end }}
    {{- if and $edge.tls.acme (ne (include "portolan.clientPort" .) "80") }}
    - {name: acme, port: 80, targetPort: 8088, protocol: TCP}
    {{- end }}
{{- if ($edge.dns).zone }}
{{- $service := merge dict ($edge.dns.service | default dict) (dict "type" "LoadBalancer" "externalTrafficPolicy" "Local") }}
---
{{ include "portolan.service" (list . "dns" "edge" $service) }}
  # DNS needs both protocols at one address. No value changes this list, so it is never patched.
  ports:
    - {name: dns, port: 53, targetPort: 8053, protocol: UDP}
    - {name: dns-tcp, port: 53, targetPort: 8053, protocol: TCP}
{{- end }}
{{- end }}
