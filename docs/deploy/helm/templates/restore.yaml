{{- if (.Values.restore).from -}}
{{- $restore := .Values.restore -}}
{{- $settings := mergeOverwrite (include "quorate.settings" . | fromYaml) .Values.settings -}}
{{- $credentials := get $settings "backup.credentials_file" -}}
{{- $role := eq (get $settings "backup.iam_role" | toString) "true" -}}
{{- if not .Release.IsInstall -}}
{{- fail "restore.from is only for helm install, because it stops all nodes: remove the value, or pass --set restore.from=" -}}
{{- end -}}
{{- if and (hasPrefix "s3://" $restore.from) (not (or (.Values.backup).secret $credentials $role)) -}}
{{- fail "restore.from needs credentials: set backup.secret to a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY" -}}
{{- end -}}
{{- if and (hasPrefix "/" $restore.from) (not $restore.claim) -}}
{{- fail "restore.from is a path: set restore.claim to the PersistentVolumeClaim that has the backup" -}}
{{- end -}}
{{- if get $settings "cluster.expect" | int -}}
{{- fail "remove cluster.expect from settings, because empty pods could create a second cluster after the restore" -}}
{{- end -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-restore
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  # The command retries the store by itself. Any other failure needs an operator.
  backoffLimit: 0
  template:
    metadata:
      # The Services and the disruption budget must not select this pod.
      labels:
        app.kubernetes.io/name: quorate-restore
        app.kubernetes.io/instance: {{ .Release.Name }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      restartPolicy: Never
      {{- include "quorate.pod" . | nindent 6 }}
      containers:
        - name: restore
          command:
            - /usr/bin/quorate
            - restore
            - {{ quote $restore.from }}
            - {{ quote $settings.dir }}
            - {{ printf "--name=%s" $settings.name | quote }}
            {{- with $credentials }}
            - {{ printf "--credentials-file=%s" . | quote }}
            {{- end }}
            {{- if $role }}
            - --iam-role
            {{- end }}
            {{- range $restore.options }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              value: {{ .Release.Name }}-0
            {{- include "quorate.environment" . | nindent 12 }}
          {{- include "quorate.container" . | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: secret, mountPath: /etc/quorate, readOnly: true }
            {{- if $restore.claim }}
            - { name: backup, mountPath: /backup, readOnly: true }
            {{- end }}
      volumes:
        - name: data
          persistentVolumeClaim: { claimName: data-{{ .Release.Name }}-0 }
        {{- include "quorate.secretVolume" . | nindent 8 }}
        {{- with $restore.claim }}
        - name: backup
          persistentVolumeClaim: { claimName: {{ quote . }}, readOnly: true }
        {{- end }}
{{- /* The Job needs only the first claim. The others make Helm refuse claims that a former StatefulSet has created. */}}
{{- range until (int .Values.replicas) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $.Release.Name }}-{{ . }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
  # The next revision does not have this claim, but its StatefulSet uses it.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  {{- include "quorate.claim" $ | nindent 2 }}
{{- end }}
{{- end }}
