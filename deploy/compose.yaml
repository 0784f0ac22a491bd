# One gateway with the configuration in config.yaml. Build the image first with image/build.sh; see docs/start/install.md.
name: portolan

services:
  gateway:
    image: ${PORTOLAN_IMAGE:-localhost/portolan:0.3.0}
    environment:
      OPENAI_API_KEY: ${OPENAI_API_KEY:?set it to the key of the provider}
      PORTOLAN_KEY: ${PORTOLAN_KEY:?set it to the key for clients, at least 20 random characters}
      # For operator commands: docker compose exec gateway portolan usage
      PORTOLAN_MESH: /var/lib/portolan
    ports:
      # Cleartext, so for this machine only.
      - 127.0.0.1:8080:8080
    volumes:
      - ./config.yaml:/etc/portolan/config.yaml:ro
      - data:/var/lib/portolan
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    healthcheck:
      test: [CMD, portolan, probe, "http://127.0.0.1:8080/readyz"]
      interval: 10s
      timeout: 5s
      start_period: 10s
    # Requests in progress get 25 s to finish.
    stop_grace_period: 150s
    restart: unless-stopped

volumes:
  data:
