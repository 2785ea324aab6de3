apiVersion: v2
name: quorate
description: A cluster of Quorate, the replicated topic server
type: application
version: 0.1.1
appVersion: "0.1.1"
kubeVersion: ">=1.26.0-0"
