# Three nodes with TLS and logins. They need the Secret `corelog` first: see docs/containers.md.
apiVersion: v1
kind: Service
metadata:
  name: corelog
  labels: {app.kubernetes.io/name: corelog}
spec:
  clusterIP: None
  # A node is ready only once it has found the others, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: corelog}
  ports:
    - {name: kafka, port: 9092}
    - {name: native, port: 9192}
    - {name: http, port: 9644}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: corelog
  labels: {app.kubernetes.io/name: corelog}
spec:
  # Two of three are a quorum.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: corelog}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: corelog
  labels: {app.kubernetes.io/name: corelog}
spec:
  serviceName: corelog
  replicas: 3
  # One after the other, the first pod would wait for the second forever.
  podManagementPolicy: Parallel
  # Time for a node to catch up before a rolling update stops the next one.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: corelog}
  template:
    metadata:
      labels: {app.kubernetes.io/name: corelog}
    spec:
      # A node drains for 60 s at most.
      terminationGracePeriodSeconds: 75
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        # Most runtimes forbid io_uring by this profile, and corelog then uses epoll.
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Two nodes on one machine fail together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: corelog}
      containers:
        - name: corelog
          # Name the image in your registry here.
          image: localhost/corelog
          imagePullPolicy: IfNotPresent
          args:
            - serve
            - --join=corelog-0.corelog.$(NAMESPACE).svc:9292,corelog-1.corelog.$(NAMESPACE).svc:9292,corelog-2.corelog.$(NAMESPACE).svc:9292
            # A new pod has a new address, and its name may lead to the old one for a while.
            - --listen-peers=0.0.0.0:9292
            - --advertise-peers=$(POD).corelog.$(NAMESPACE).svc:9292
            - --listen-kafka=0.0.0.0:9092
            - --advertise-kafka=$(POD).corelog.$(NAMESPACE).svc:9092
            - --listen-native=0.0.0.0:9192
            - --advertise-native=$(POD).corelog.$(NAMESPACE).svc
            - --listen-http=0.0.0.0:9644
            # Clients may bootstrap by the name of the Service.
            - --set=security.names=corelog,corelog.$(NAMESPACE).svc
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: native, containerPort: 9192}
            - {name: peers, containerPort: 9292}
            - {name: http, containerPort: 9644}
          # The node takes one core for each CPU of the limit, and 1 GiB per core is enough.
          resources:
            limits: {cpu: "2", memory: 3Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # /live also answers during a recovery, and while the node waits for the others.
          startupProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/corelog}
            # The node issues and renews its certificate here, beside the two files of the Secret.
            - {name: certificates, mountPath: /etc/corelog}
            - {name: secret, mountPath: /etc/corelog/authority.key, subPath: authority.key, readOnly: true}
            - {name: secret, mountPath: /etc/corelog/admin.password, subPath: admin.password, readOnly: true}
      volumes:
        - name: certificates
          emptyDir: {medium: Memory}
        - name: secret
          # 288 is the mode 0440.
          secret: {secretName: corelog, defaultMode: 288}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
