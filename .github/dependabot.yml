version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    # A poisoned release is usually withdrawn within days.
    cooldown:
      default-days: 7
    groups:
      # These crates change their interfaces together.
      opentelemetry:
        patterns: ["opentelemetry*"]
      grpc:
        patterns: ["prost*", "tonic*"]
      compatible:
        update-types: [minor, patch]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
  - package-ecosystem: docker
    directory: /deploy
    schedule:
      interval: monthly
