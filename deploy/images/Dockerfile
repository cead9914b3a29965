# Images of Remuda's tiers, one target each: master, balancer, storage, gateway, client, worker.
#
# `deploy/images/build` (make images) fills the context. `root.tar` holds only the program and its
# libraries, and is the whole content of every image except the worker's. Workers run users'
# programs, so their image is based on a Debian with a shell and FUSE.

ARG DEBIAN

FROM scratch AS small
ADD root.tar /
# This user owns /var/lib/remuda. Only the worker needs more privileges.
USER 10001:10001
# An invited node without `data` then finds its folder there.
ENV XDG_STATE_HOME=/var/lib
WORKDIR /var/lib/remuda
ENTRYPOINT ["/usr/bin/remuda"]

FROM small AS master
EXPOSE 7101
CMD ["serve", "master", "--config", "/etc/remuda/master.toml"]

FROM small AS balancer
EXPOSE 7201
CMD ["serve", "balancer", "--config", "/etc/remuda/balancer.toml"]

FROM small AS storage
EXPOSE 7401
CMD ["serve", "storage", "--config", "/etc/remuda/storage.toml"]

FROM small AS gateway
EXPOSE 7410
CMD ["serve", "gateway", "--config", "/etc/remuda/gateway.toml"]

FROM small AS client
CMD ["help"]

# The worker is root, so that it can mount inputs and run tasks as another user. Start it with
# `--device /dev/fuse --cap-add SYS_ADMIN`; otherwise it copies the inputs before tasks start.
FROM ${DEBIAN} AS worker
ADD root.tar /
WORKDIR /var/lib/remuda
EXPOSE 7301
ENTRYPOINT ["/usr/bin/remuda"]
CMD ["serve", "worker", "--config", "/etc/remuda/worker.toml"]

# The one image of the Helm chart. Its pools call kubectl.
FROM worker AS kubernetes
COPY kubectl /usr/bin/kubectl
# Many programs fail under a user without a name.
RUN useradd --uid 10001 --user-group --home-dir /var/lib/remuda remuda
