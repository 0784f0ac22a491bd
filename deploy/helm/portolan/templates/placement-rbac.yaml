{{- if and .Values.placement.enabled .Values.placement.rbac.create }}
{{- /* Releases of one name in different namespaces may share the namespace of the Deployments. */}}
{{- $name := printf "%s-%s-placement" .Release.Namespace (include "portolan.name" .) }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ quote .Values.placement.namespace }}
  labels:
    {{- include "portolan.labels" (list . "placement") | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [deployments/scale]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ quote .Values.placement.namespace }}
  labels:
    {{- include "portolan.labels" (list . "placement") | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "portolan.name" . }}-placement
    namespace: {{ quote .Release.Namespace }}
{{- end }}
