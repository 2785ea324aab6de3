apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node is ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.labels" . | nindent 4 }}
  ports:
    - { name: peer, port: 7401, targetPort: peer, protocol: UDP }
    - { name: http, port: 7402, targetPort: http, protocol: TCP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "quorate.labels" . | nindent 4 }}
  ports:
    - { name: client, port: 7400, targetPort: client, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-web
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  # A read follows the writes of the same client only if both reach the same node.
  sessionAffinity: ClientIP
  selector:
    {{- include "quorate.labels" . | nindent 4 }}
  ports:
    - { name: web, port: 7403, targetPort: web, protocol: TCP, appProtocol: https }
{{- if (.Values.mqtt).enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-mqtt
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "quorate.labels" . | nindent 4 }}
  ports:
    - { name: mqtt-tls, port: 8883, targetPort: mqtt-tls, protocol: TCP }
    {{- if .Values.mqtt.plain }}
    - { name: mqtt, port: 1883, targetPort: mqtt, protocol: TCP }
    {{- end }}
{{- end }}
