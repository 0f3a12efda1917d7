Node: {Runtimes: {gvisor: {driver: docker, config: {runtime: runsc}}}}
