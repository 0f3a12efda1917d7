# The image of deploy/kubernetes/netbridge. Build it with make netbridge-image. The agent requires nft and iptables.
FROM debian:13-slim
RUN apt-get update && apt-get install -y --no-install-recommends nftables iptables ca-certificates && rm -rf /var/lib/apt/lists/*
COPY bin/image/netbridge bin/image/netbridge-ipam /usr/local/bin/
ENTRYPOINT ["/usr/local/bin/netbridge"]
