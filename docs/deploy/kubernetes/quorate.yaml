---
# Source: quorate/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate

---
# Source: quorate/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: quorate-peers
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
spec:
  clusterIP: None
  # A node is ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
  ports:
    - { name: peer, port: 7401, targetPort: peer, protocol: UDP }
    - { name: http, port: 7402, targetPort: http, protocol: TCP }
---
# Source: quorate/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
spec:
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
  ports:
    - { name: client, port: 7400, targetPort: client, protocol: UDP }
---
# Source: quorate/templates/services.yaml
apiVersion: v1
kind: Service
metadata:
  name: quorate-web
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
spec:
  # A read follows the writes of the same client only if both reach the same node.
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
  ports:
    - { name: web, port: 7403, targetPort: web, protocol: TCP, appProtocol: https }

---
# Source: quorate/templates/stateful-set.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
  serviceName: quorate-peers
  replicas: 3
  # No node is ready without a quorum, so none may wait for another.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
    spec:
      terminationGracePeriodSeconds: 150
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
      containers:
        - name: quorate
          command: [/usr/bin/quorate, run]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: QUORATE_CLIENT_ADVERTISE
              value: "$(POD_NAME).quorate-peers.$(POD_NAMESPACE).svc.cluster.local:7400"
            - name: QUORATE_CLIENT_LISTEN
              value: "0.0.0.0:7400"
            - name: QUORATE_CLUSTER_EXPECT
              value: "3"
            - name: QUORATE_CLUSTER_SEEDS
              value: "quorate-0.quorate-peers.$(POD_NAMESPACE).svc.cluster.local:7401,quorate-1.quorate-peers.$(POD_NAMESPACE).svc.cluster.local:7401,quorate-2.quorate-peers.$(POD_NAMESPACE).svc.cluster.local:7401"
            - name: QUORATE_DIR
              value: "/var/lib/quorate/node"
            - name: QUORATE_HTTP_LISTEN
              value: "0.0.0.0:7402"
            - name: QUORATE_NAME
              value: "$(POD_NAME)"
            - name: QUORATE_NODE_WORKERS
              value: "1"
            - name: QUORATE_PEER_ADVERTISE
              value: "$(POD_NAME).quorate-peers.$(POD_NAMESPACE).svc.cluster.local:7401"
            - name: QUORATE_PEER_LISTEN
              value: "0.0.0.0:7401"
            - name: QUORATE_SECURITY_ADMIN_PASSWORD_FILE
              value: "/etc/quorate/admin.password"
            - name: QUORATE_TLS_CA
              value: "/etc/quorate/ca.pem"
            - name: QUORATE_TLS_CERTIFICATE
              value: "/etc/quorate/$(POD_NAME).pem"
            - name: QUORATE_TLS_KEY
              value: "/etc/quorate/$(POD_NAME).key"
            - name: QUORATE_WEB_ADVERTISE
              value: "https://$(POD_NAME).quorate-peers.$(POD_NAMESPACE).svc.cluster.local:7403"
            - name: QUORATE_WEB_LISTEN
              value: "0.0.0.0:7403"
          ports:
            - { name: client, containerPort: 7400, protocol: UDP }
            - { name: peer, containerPort: 7401, protocol: UDP }
            - { name: http, containerPort: 7402, protocol: TCP }
            - { name: web, containerPort: 7403, protocol: TCP }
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
                command: [/usr/bin/quorate, node, drain, /var/lib/quorate/node, --wait-safe, 120s]
          image: "quorate:0.2.0"
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: secret, mountPath: /etc/quorate, readOnly: true }
      volumes:
        - name: secret
          secret:
            secretName: quorate
            defaultMode: 288 # 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
