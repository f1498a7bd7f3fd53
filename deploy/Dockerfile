# One node of quorumlog, configured by QUORUMLOG_* variables (docs/reference/configuration.md lists them).
#
#   docker build -f deploy/Dockerfile -t quorumlog .       installs from the package index
#   deploy/build_image.sh                                  installs from wheels made outside, without an index; works
#                                                          with any base image that has python3 >= 3.11
ARG BASE=python:3.12-slim

FROM ${BASE} AS build
# The classic builder keeps this stage as an unnamed image; the label lets scripts find and remove it.
LABEL quorumlog.stage=build
# `make release` sets it: .pyc files then hold a hash of their source instead of its time.
ARG SOURCE_DATE_EPOCH
WORKDIR /source
COPY . .
# Only deploy/build_image.sh creates wheels/. It includes pip, since a base image from Debian's packages has none; a
# wheel of pip can run itself.
RUN python3 -m venv --without-pip /opt/quorumlog \
    && if [ -d wheels ]; then \
        /opt/quorumlog/bin/python3 "$(echo wheels/pip-*.whl)/pip" install --no-index --find-links wheels "quorumlog[server,cli,kafka,otel,s3]"; \
    else \
        python3 -m pip --python /opt/quorumlog/bin/python3 install --no-cache-dir \
            --constraint tools/ci/constraints.txt ".[server,cli,kafka,otel,s3]"; \
    fi
# COPY would keep the mode that the checkout's umask gave the file, and the classic builder has no --chmod.
RUN install --mode 0644 deploy/healthcheck.py /opt/quorumlog/

FROM ${BASE}
# useradd writes this date instead of the current one.
ARG SOURCE_DATE_EPOCH
RUN useradd --system --uid 9650 --user-group --home-dir /var/lib/quorumlog --no-create-home quorumlog \
    && install --directory --owner quorumlog --group quorumlog --mode 0700 /var/lib/quorumlog
ENV PATH=/opt/quorumlog/bin:$PATH \
    PYTHONUNBUFFERED=1 \
    QUORUMLOG_DATA=/var/lib/quorumlog \
    QUORUMLOG_CLIENT__LISTEN=0.0.0.0:9650 \
    QUORUMLOG_PEER__LISTEN=0.0.0.0:9651
USER quorumlog
# A new named volume gets the owner of the directory that it covers.
VOLUME /var/lib/quorumlog
EXPOSE 9092 9650 9651 9652 9653
STOPSIGNAL SIGTERM
# Healthy means that the node serves, not that there is a majority: a restart does not bring other nodes back. The
# script does the same as `quorumlog health` in a tenth of the processor time: it loads no packages (-I -S).
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 \
    CMD ["python3", "-I", "-S", "/opt/quorumlog/healthcheck.py"]
ENTRYPOINT ["quorumlog"]
CMD ["serve"]
COPY --from=build /opt/quorumlog /opt/quorumlog
