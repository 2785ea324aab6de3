apiVersion: v2
name: quorate
description: A cluster of Quorate, the replicated topic server
type: application
version: 0.2.0
appVersion: "0.2.0"
kubeVersion: ">=1.26.0-0"
