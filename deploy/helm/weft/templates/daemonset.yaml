apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "weft.selector" . | nindent 4 }}
    app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
spec:
  selector:
    matchLabels:
      {{- include "weft.selector" . | nindent 6 }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      {{- if .Values.uninstall }}
      # The agent and the installer of a node must end before the removal starts.
      maxSurge: 0
      maxUnavailable: 100%
      {{- else }}
      # The new agent stands by, and takes over as soon as the old agent exits.
      maxSurge: 1
      maxUnavailable: 0
      {{- end }}
  minReadySeconds: {{ ternary 0 .Values.minReadySeconds .Values.uninstall }}
  template:
    metadata:
      labels:
        {{- include "weft.selector" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      hostNetwork: true
      hostPID: true
      dnsPolicy: Default
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- range $key := list "nodeSelector" "tolerations" "imagePullSecrets" }}
      {{- with get $.Values $key }}
      {{ $key }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- if .Values.uninstall }}
      initContainers:
        - name: remove-cni
          {{- include "weft.image" . | nindent 10 }}
          args:
            - cni
            - uninstall
            - --bin-dir=/host/cni/bin
            - --chain=/host/cni/net.d
            - --keep-plugin={{ .Values.cni.keepPlugin }}
          {{- include "weft.cniAccess" . | nindent 10 }}
        - name: remove-network
          {{- include "weft.image" . | nindent 10 }}
          args: [cleanup, --engine-socket=none]
          {{- include "weft.hostAccess" . | nindent 10 }}
        {{- if .Values.purge }}
        - name: remove-state
          {{- include "weft.image" . | nindent 10 }}
          command: [sh, -c, 'rm -rf /var/lib/weft/* /var/lib/weft/.[!.]*']
          {{- include "weft.hostAccess" . | nindent 10 }}
        {{- end }}
      containers:
        - name: done
          {{- include "weft.image" . | nindent 10 }}
          command: [sleep, infinity]
      {{- else }}
      containers:
        # The container declares no ports. They would be host ports, which the pods of an update
        # cannot share.
        - name: agent
          {{- include "weft.image" . | nindent 10 }}
          {{- with .Values.outerAddresses }}
          # Kubernetes cannot give one DaemonSet different arguments on each node. The last flag wins.
          command:
            - sh
            - -c
            - |
              case $NODE_NAME in
              {{- range $node, $address := . }}
                {{ squote $node }}) exec weft "$@" --advertise-addr={{ squote $address }} --listen-addr="$NODE_IP" ;;
              {{- end }}
              esac
              exec weft "$@"
            - weft
          {{- end }}
          args:
            - agent
            - --standby
            - --ready-file=/run/ready
            - --hostname=$(NODE_NAME)
            - --advertise-addr=$(NODE_IP)
            - --engine-socket=none
            - --init-node=$(MANAGER)
            - --join-token-file=/etc/weft/join/token
            {{- range .Values.addressPools }}
            - --init-addr-pool={{ . }}
            {{- end }}
            {{- with .Values.encryption }}
            - --init-encryption={{ . }}
            {{- end }}
            - --data-path-port={{ .Values.dataPathPort }}
            - --gossip-port={{ .Values.gossipPort }}
            - {{ printf "--log-level=%s" .Values.logLevel | quote }}
            {{- range .Values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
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
              {{- if .Values.manager }}
              value: {{ .Values.manager | quote }}
              {{- else }}
              valueFrom:
                configMapKeyRef:
                  name: {{ required "Cannot install weft without the value \"manager\": expected the IP address of a node" .Values.managerConfigMap | quote }}
                  key: manager
              {{- end }}
          # A probe over the network could reach the old pod of an update.
          readinessProbe:
            exec:
              command: [test, -e, /run/ready]
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          {{- include "weft.hostAccess" . | nindent 10 }}
        - name: cni
          {{- include "weft.image" . | nindent 10 }}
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
            {{- toYaml .Values.cni.resources | nindent 12 }}
          {{- include "weft.cniAccess" . | nindent 10 }}
      {{- end }}
      volumes:
        {{- $paths := dict "state" "/var/lib/weft" "run" "/run/weft" "netns" "/run/netns" "cni-bin" .Values.cni.binDir "cni-conf" .Values.cni.confDir }}
        {{- range $name, $path := $paths }}
        - name: {{ $name }}
          hostPath:
            path: {{ $path | quote }}
            type: DirectoryOrCreate
        {{- end }}
        - name: join-token
          secret:
            secretName: {{ .Values.joinTokenSecret | quote }}
            optional: true
            defaultMode: 256 # 0400
