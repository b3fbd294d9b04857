# Made by `npm run build:chart` from deploy/helm/weft. See docs/guide/cni.md.
# sha256: ec9d0aca48af0068b73afe78fcb09c6324876e157d2b1e5f5e7135f73a035c66
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: "weft"
  namespace: "kube-system"
  labels:
    app.kubernetes.io/name: weft
    app.kubernetes.io/instance: "weft"
    app.kubernetes.io/version: "0.1.0"
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weft
      app.kubernetes.io/instance: "weft"
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # The new agent stands by, and takes over as soon as the old agent exits.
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
      automountServiceAccountToken: false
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
          image: "localhost/weft:0.1.0"
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --standby
            - --ready-file=/run/ready
            - --hostname=$(NODE_NAME)
            - --advertise-addr=$(NODE_IP)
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
          image: "localhost/weft:0.1.0"
          imagePullPolicy: IfNotPresent
          args: [cni, install, --bin-dir=/host/cni/bin, --chain=/host/cni/net.d, --watch]
          # The pod is ready only while the runtime calls the plugin.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - case $(cat /host/cni/net.d/*.conflist) in *'"weft-cni"'*) ;; *) exit 1 ;; esac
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
              mountPath: /host/cni/bin
            - name: cni-conf
              mountPath: /host/cni/net.d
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
