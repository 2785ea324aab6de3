{{/* The parts that the nodes and the restore Job have in common. */}}

{{- define "quorate.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with include "quorate.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "quorate.environment" -}}
- name: POD_NAMESPACE
  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
{{- with .Values.issuerCaKey }}
- name: SSL_CERT_FILE
  value: /etc/quorate/{{ . }}
{{- end }}
{{- with (.Values.backup).endpoint }}
- name: AWS_ENDPOINT_URL
  value: {{ quote . }}
{{- end }}
{{- with (.Values.backup).region }}
- name: AWS_REGION
  value: {{ quote . }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
{{- with (.Values.backup).secret }}
envFrom:
  - secretRef: { name: {{ quote . }} }
{{- end }}
{{- $resources := .Values.resources | default dict | deepCopy }}
{{- /* Without a limit or this setting, a node plans with all the memory of its machine, and is evicted before it refuses writes. */}}
{{- if not (get (.Values.settings | default dict) "limits.memory_bytes") }}
{{- $resources = merge $resources (dict "limits" (dict "memory" (($resources.requests).memory | default "1Gi"))) }}
{{- end }}
resources:
  {{- toYaml $resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "quorate.secretVolume" -}}
- name: secret
  secret:
    secretName: {{ .Values.secret | default .Release.Name }}
    defaultMode: 288 # 0440
{{- end }}

{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- end }}

{{- define "quorate.serviceAccount" -}}
{{- (.Values.serviceAccount).name | default (ternary .Release.Name "" ((.Values.serviceAccount).create | default false)) }}
{{- end }}
