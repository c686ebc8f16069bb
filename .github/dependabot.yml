version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule: { interval: monthly }
    groups:
      # A new Node also needs its version and checksums in src/tools/system/node.ts.
      node: { patterns: ["node-linux-*", "@types/node"] }
      libp2p: { patterns: [libp2p, "@libp2p/*", "@chainsafe/*", "@multiformats/*"] }
      others: { patterns: ["*"], update-types: [minor, patch] }
    ignore:
      - { dependency-name: "node-linux-*", update-types: ["version-update:semver-major"] }
      - { dependency-name: "@types/node", update-types: ["version-update:semver-major"] }
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    groups:
      actions: { patterns: ["*"] }
