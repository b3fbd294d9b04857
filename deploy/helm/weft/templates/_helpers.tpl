{{/* Renders the labels that select the pods. */}}
{{- define "weft.selector" -}}
app.kubernetes.io/name: weft
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Renders the image of a container. */}}
{{- define "weft.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* Renders the privileges and mounts of a container that changes the node's network. */}}
{{- define "weft.hostAccess" -}}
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
{{- end }}

{{/* Renders the privileges and mounts of a container that changes the node's CNI files. */}}
{{- define "weft.cniAccess" -}}
securityContext:
  # SELinux lets only privileged containers write to these directories.
  privileged: true
volumeMounts:
  - name: cni-bin
    mountPath: /host/cni/bin
  - name: cni-conf
    mountPath: /host/cni/net.d
{{- end }}
