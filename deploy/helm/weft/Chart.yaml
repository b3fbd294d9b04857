apiVersion: v2
name: weft
description: Overlay networks, service names and published ports of weft for pods that ask for them
type: application
version: 0.4.0
appVersion: 0.4.0
# DaemonSets can start a new pod beside the old one since this version.
kubeVersion: '>=1.22.0-0'
