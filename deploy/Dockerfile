# Build from the repository's root:
#
#   docker build -f deploy/Dockerfile -t leat --build-arg COMMIT=$(git rev-parse HEAD) .

FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETOS TARGETARCH VERSION COMMIT
RUN info=github.com/leatlog/leat/internal/base/buildinfo && \
    CGO_ENABLED=0 GOOS=$TARGETOS GOARCH=$TARGETARCH go build -trimpath -buildvcs=false \
    -ldflags "-s -w -X $info.version=$VERSION -X $info.commit=$COMMIT" -o /out/leat ./cmd/leat && \
    deploy/package/notices.sh /out/THIRD_PARTY_NOTICES $TARGETOS/$TARGETARCH && \
    mkdir /out/volume

FROM scratch
LABEL org.opencontainers.image.source=https://github.com/leatlog/leat org.opencontainers.image.licenses=Apache-2.0
# For --token-keys with an https URL, and for the client commands' --tls.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/
COPY --from=build /src/LICENSE /out/THIRD_PARTY_NOTICES /usr/share/doc/leat/
COPY --from=build /out/leat /usr/local/bin/leat
COPY --from=build --chown=65532:65532 /out/volume /var/lib/leat
USER 65532:65532
VOLUME /var/lib/leat
# The server listens only on the container's loopback address until LEAT_LISTEN or --listen is set.
# LEAT_DIR is the only variable that is set here, because each overrides a config file.
ENV LEAT_DIR=/var/lib/leat/data
ENTRYPOINT ["/usr/local/bin/leat"]
CMD ["serve"]
