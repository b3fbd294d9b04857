# Made by `npm run build:chart` from deploy/helm/weft. See docs/guide/kubernetes.md.
# sha256: eaf8cad2c83568431806936340b5e72f98ba258c61984e00fe9d54f0d01bff79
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
      # The agent and the installer of a node must end before the removal starts.
      maxSurge: 0
      maxUnavailable: 100%
  minReadySeconds: 0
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
      initContainers:
        - name: remove-cni
          image: "localhost/weft:0.4.0"
          imagePullPolicy: IfNotPresent
          args:
            - cni
            - uninstall
            - "--bin-dir=/opt/cni/bin"
            - "--chain=/etc/cni/net.d"
            - --keep-plugin=false
          securityContext:
            # SELinux lets only privileged containers write to these directories.
            privileged: true
          volumeMounts:
            - name: cni-bin
              mountPath: "/opt/cni/bin"
            - name: cni-conf
              mountPath: "/etc/cni/net.d"
        - name: remove-network
          image: "localhost/weft:0.4.0"
          imagePullPolicy: IfNotPresent
          args: [cleanup, --engine-socket=none]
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
      containers:
        - name: done
          image: "localhost/weft:0.4.0"
          imagePullPolicy: IfNotPresent
          command: [sleep, infinity]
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
