{{- $settings := mergeOverwrite (include "quorate.settings" . | fromYaml) .Values.settings -}}
{{- /* `helm upgrade --reuse-values` omits the defaults of values that the installed chart did not have. */ -}}
{{- $wait := dig "waitSafeSeconds" 120 .Values.AsMap | int -}}
{{- $grace := dig "terminationGracePeriodSeconds" 150 .Values.AsMap | int -}}
{{- if lt $grace (add $wait 20) -}}
{{- fail (printf "terminationGracePeriodSeconds is %d: set it to at least %d, or lower waitSafeSeconds" $grace (add $wait 20)) -}}
{{- end -}}
{{- if and (.Values.backup).url (not (or (.Values.backup).secret (get $settings "backup.credentials_file") (get $settings "backup.iam_role"))) -}}
{{- fail "backup.url needs credentials: set backup.secret to a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY" -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.labels" . | nindent 6 }}
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ if (.Values.restore).from }}0{{ else }}{{ .Values.replicas }}{{ end }}
  # No node is ready without a quorum, so none may wait for another.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  template:
    metadata:
      labels:
        {{- include "quorate.labels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: {{ $grace }}
      {{- include "quorate.pod" . | nindent 6 }}
      {{- if .Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "quorate.labels" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $otherwise := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" "ScheduleAnyway" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ $otherwise }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "quorate.labels" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: quorate
          command: [/usr/bin/quorate, run]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- include "quorate.environment" . | nindent 12 }}
            {{- range $key, $value := $settings }}
            - name: QUORATE_{{ $key | replace "." "_" | upper }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - { name: client, containerPort: 7400, protocol: UDP }
            - { name: peer, containerPort: 7401, protocol: UDP }
            - { name: http, containerPort: 7402, protocol: TCP }
            - { name: web, containerPort: 7403, protocol: TCP }
            {{- if (.Values.mqtt).enabled }}
            - { name: mqtt-tls, containerPort: {{ get $settings "mqtt.tls_listen" | splitList ":" | last }}, protocol: TCP }
            {{- if .Values.mqtt.plain }}
            - { name: mqtt, containerPort: {{ get $settings "mqtt.listen" | splitList ":" | last }}, protocol: TCP }
            {{- end }}
            {{- end }}
          # Not /ready: a node that waits for the others must not be restarted.
          startupProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: { path: /live, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # The hook also runs after a failed probe. A node that hangs must not use up the pod's long grace period.
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/quorate, node, drain, {{ $settings.dir }}{{ with $wait }}, --wait-safe, {{ . }}s{{ end }}]
          {{- include "quorate.container" . | nindent 10 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: secret, mountPath: /etc/quorate, readOnly: true }
            {{- $folders := dict "webhooks" (.Values.webhooks).secret "remotes" (.Values.remotes).secret }}
            {{- if values $folders | compact }}
            {{- $dir := clean $settings.dir }}
            {{- if hasPrefix "/var/lib/quorate/" $dir }}
            # On a new volume, the next mount would create the data directory without write access for the node.
            - { name: data, mountPath: {{ quote $dir }}, subPath: {{ trimPrefix "/var/lib/quorate/" $dir | quote }} }
            {{- end }}
            {{- range $folder, $secret := $folders }}
            {{- if $secret }}
            - { name: {{ $folder }}, mountPath: {{ printf "%s/%s" $dir $folder | quote }}, readOnly: true }
            {{- end }}
            {{- end }}
            {{- end }}
      volumes:
        {{- include "quorate.secretVolume" . | nindent 8 }}
        {{- range $folder, $secret := $folders }}
        {{- with $secret }}
        - name: {{ $folder }}
          secret:
            secretName: {{ quote . }}
            defaultMode: 288 # 0440
            # A missing Secret must not keep the nodes from starting.
            optional: true
        {{- end }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "quorate.claim" . | nindent 8 }}
