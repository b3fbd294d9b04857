# Made by `npm run build:chart` from deploy/helm/weft. See docs/guide/kubernetes.md.
# sha256: 75212432aa2b4caf1249ae5775f034c5fe4ba0bfcfd7741648e7203ec913e001
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "weft"
  namespace: "kube-system"
  labels:
    app.kubernetes.io/name: weft
    app.kubernetes.io/instance: "weft"
---
# Each agent asks only for the pods of its node. RBAC cannot express that limit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "kube-system:weft:pods"
  labels:
    app.kubernetes.io/name: weft
    app.kubernetes.io/instance: "weft"
rules:
  - apiGroups: ['']
    resources: [pods]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "kube-system:weft:pods"
  labels:
    app.kubernetes.io/name: weft
    app.kubernetes.io/instance: "weft"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: "kube-system:weft:pods"
subjects:
  - kind: ServiceAccount
    name: "weft"
    namespace: "kube-system"

---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: "weft"
  namespace: "kube-system"
  labels:
    app.kubernetes.io/name: weft
    app.kubernetes.io/instance: "weft"
    app.kubernetes.io/version: "0.4.0"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weft
      app.kubernetes.io/instance: "weft"
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # The new agent stands by, and takes over as soon as the old agent exits. The controller then
      # goes on whatever happens, so the next agent is ready only while the earlier ones work.
      maxSurge: 1
      maxUnavailable: 0
  minReadySeconds: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weft
        app.kubernetes.io/instance: "weft"
    spec:
      hostNetwork: true
      hostPID: true
      dnsPolicy: Default
      serviceAccountName: "weft"
      # The API server would fill in this alias, which would then outlive the account in a rollback.
      serviceAccount: "weft"
      enableServiceLinks: false
      priorityClassName: "system-node-critical"
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      containers:
        # The container declares no ports. They would be host ports, which the pods of an update
        # cannot share.
        - name: agent
          image: "localhost/weft:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --standby
            - --ready-file=/run/ready
            - --rollout-pod=kube-system/$(POD_NAME)
            # The hold outlasts three failed probes. It also outlasts the controller's timer for the
            # previous pod, because the controller drops a second timer while one is pending.
            - --rollout-hold=13
            - --hostname=$(NODE_NAME)
            - --advertise-addr=$(NODE_IP)
            - --kubernetes-node=$(NODE_NAME)
            - --engine-socket=none
            - --init-node=$(MANAGER)
            - --join-token-file=/etc/weft/join/token
            - --init-addr-pool=10.213.0.0/16
            - --data-path-port=14789
            - --gossip-port=17946
            - "--log-level=info"
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NODE_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: MANAGER
              valueFrom:
                configMapKeyRef:
                  name: "weft"
                  key: manager
          # A probe over the network could reach the old pod of an update.
          readinessProbe:
            exec:
              command: [test, -e, /run/ready]
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            requests:
              cpu: 250m
              memory: 192Mi
          securityContext:
            privileged: true
          volumeMounts:
            - name: state
              mountPath: /var/lib/weft
            - name: run
              mountPath: /run/weft
            - name: netns
              mountPath: /run/netns
              mountPropagation: Bidirectional
            - name: join-token
              mountPath: /etc/weft/join
              readOnly: true
        - name: cni
          image: "localhost/weft:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - cni
            - install
            - "--bin-dir=/opt/cni/bin"
            - "--chain=/etc/cni/net.d"
            - --host-pid=1
            - --watch
            - --status-file=/run/status
          terminationMessagePolicy: FallbackToLogsOnError
          # The pod is ready only while the runtime calls the plugin. Its events say why not.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - read -r line </run/status; case $line in Chained*) ;; *) echo "$line"; exit 1 ;; esac
            periodSeconds: 5
            timeoutSeconds: 10
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
          securityContext:
            # SELinux lets only privileged containers write to these directories.
            privileged: true
          volumeMounts:
            - name: cni-bin
              mountPath: "/opt/cni/bin"
            - name: cni-conf
              mountPath: "/etc/cni/net.d"
      volumes:
        - name: cni-bin
          hostPath:
            path: "/opt/cni/bin"
            type: DirectoryOrCreate
        - name: cni-conf
          hostPath:
            path: "/etc/cni/net.d"
            type: DirectoryOrCreate
        - name: netns
          hostPath:
            path: "/run/netns"
            type: DirectoryOrCreate
        - name: run
          hostPath:
            path: "/run/weft"
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: "/var/lib/weft"
            type: DirectoryOrCreate
        - name: join-token
          secret:
            secretName: "weft-join-token"
            optional: true
            defaultMode: 256 # 0400
