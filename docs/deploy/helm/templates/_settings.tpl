{{/* The settings of a node, before those of the values. */}}
{{- define "quorate.settings" -}}
{{- $name := .Release.Name }}
{{- $domain := printf "%s-peers.$(POD_NAMESPACE).svc.%s" $name .Values.clusterDomain }}
{{- $bootstrap := and .Values.bootstrap .Release.IsInstall (not (.Values.restore).from) }}
name: $(POD_NAME)
# The top of the volume belongs to root, so the node could not make it private.
dir: /var/lib/quorate/node
client.listen: 0.0.0.0:7400
client.advertise: $(POD_NAME).{{ $domain }}:7400
peer.listen: 0.0.0.0:7401
peer.advertise: $(POD_NAME).{{ $domain }}:7401
http.listen: 0.0.0.0:7402
web.listen: 0.0.0.0:7403
web.advertise: https://$(POD_NAME).{{ $domain }}:7403
cluster.seeds: {{ $name }}-0.{{ $domain }}:7401,{{ $name }}-1.{{ $domain }}:7401,{{ $name }}-2.{{ $domain }}:7401
cluster.expect: {{ ternary 3 0 $bootstrap }}
tls.ca: /etc/quorate/ca.pem
tls.certificate: /etc/quorate/$(POD_NAME).pem
tls.key: /etc/quorate/$(POD_NAME).key
{{- if $bootstrap }}
security.admin_password_file: /etc/quorate/admin.password
{{- end }}
{{- if (.Values.mqtt).enabled }}
mqtt.tls_listen: 0.0.0.0:8883
{{- if .Values.mqtt.plain }}
mqtt.listen: 0.0.0.0:1883
{{- end }}
{{- end }}
{{- if (.Values.backup).url }}
{{- range $value, $key := dict "url" "url" "interval" "interval" "snapshotInterval" "snapshot_interval" "retain" "retain" }}
{{- with get $.Values.backup $value }}
backup.{{ $key }}: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}
{{- /* A node follows a CPU limit by itself, but cannot see the request. */}}
{{- if not ((.Values.resources).limits).cpu }}
{{- $cpu := ((.Values.resources).requests).cpu | default 0 | toString }}
{{- with divf (trimSuffix "m" $cpu) (hasSuffix "m" $cpu | ternary 1000 1) | ceil | int }}
node.workers: {{ . }}
{{- end }}
{{- end }}
{{- end }}
