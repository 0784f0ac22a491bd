# One gateway with the providers whose keys are set. Build the image first with image/build.sh; see docs/start/install.md.
name: portolan

services:
  gateway:
    image: ${PORTOLAN_IMAGE:-localhost/portolan:0.5.0}
    # The first start prints a key and a link to the console. To use config.yaml instead, remove this line.
    command: [serve]
    environment:
      # Variables without a value come from your shell or from .env.
      OPENAI_API_KEY:
      OPENAI_BASE_URL:
      ANTHROPIC_API_KEY:
      ANTHROPIC_BASE_URL:
      GEMINI_API_KEY:
      OPENROUTER_API_KEY:
      # The key for clients in config.yaml.
      PORTOLAN_KEY:
      PORTOLAN_CONSOLE_LISTEN: 0.0.0.0:7600
    ports:
      # The API and the console are in cleartext, so for this machine only.
      - 127.0.0.1:8080:8080
      - 127.0.0.1:7600:7600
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
    # Requests in progress get 120 s to finish, and the node then hands over its state.
    stop_grace_period: 210s
    restart: unless-stopped

volumes:
  data:
