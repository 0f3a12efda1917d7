Node: {Runtimes: {nomad-sandbox: {driver: docker, config: {runtime: nomad-kubelet}}}, Network: host}
