Node: {Runtimes: {nomad-sandbox: {driver: docker, sandbox: true}}}
