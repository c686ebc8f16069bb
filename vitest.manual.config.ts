/**
 * `npm run test:manual`: the commands of the README and of the pages, typed on machines with a real systemd and
 * the Debian package. It runs on the double of k3s, or with K3S_BIN on the real one (docs/tested.md). It needs root.
 */
import { defineConfig } from 'vitest/config'

export default defineConfig({
  test: {
    name: 'manual',
    include: ['test/manual/**/*.test.ts'],
    // Each step builds on those before it.
    bail: 1,
    reporters: ['verbose'],
    // Every command and every wait has its own timeout, which tells what it saw. These tell nothing.
    testTimeout: 3_600_000,
    hookTimeout: 1_800_000,
  },
})
