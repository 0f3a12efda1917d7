Node: {Runtimes: {nomad-sandbox: {driver: docker}}}
Layout: 2
