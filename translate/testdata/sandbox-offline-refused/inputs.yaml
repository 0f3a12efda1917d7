Node: {Runtimes: {nomad-sandbox: {driver: docker}}}
