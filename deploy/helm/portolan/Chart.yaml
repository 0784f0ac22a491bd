apiVersion: v2
name: portolan
description: One region of a Portolan AI gateway mesh
type: application
version: 0.5.0
appVersion: "0.5.0"
# Edges take their names from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
