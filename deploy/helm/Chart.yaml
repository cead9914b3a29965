apiVersion: v2
name: remuda
description: A closed Remuda cluster with its gateway and pools of workers
type: application
version: 0.6.0
kubeVersion: ">=1.25.0-0"
