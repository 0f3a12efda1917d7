Node: {Runtimes: {nomad-sandbox: {driver: docker, sandbox: true, config: {runtime: nomad-kubelet}}}, Network: host}
