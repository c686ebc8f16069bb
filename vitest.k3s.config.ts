/**
 * `npm run test:k3s`: how k3s behaves where muster relies on it, and muster's distribution module with k3s and k0s.
 * `npm run test:k0s`: the same for k0s alone. They run on the doubles, or with K3S_BIN and K0S_BIN on the real programs.
 * Every file makes machines, which needs root. Two files run at a time: they mostly wait, but two cores run no more.
 */
import { configDefaults, defineConfig } from 'vitest/config'

/** These need a real service manager, or many minutes. */
const NIGHTLY = ['service-managers', 'os-upgrade', 'os-rollback'].map((name) => `test/k3s/${name}.test.ts`)

const IS_REAL = [process.env.K3S_BIN, process.env.K0S_BIN].some((path) => path !== undefined && path !== '')

export default defineConfig({
  test: {
    name: 'k3s',
    include: ['test/{k3s,k0s}/**/*.test.ts'],
    exclude: [...configDefaults.exclude, ...(process.env.K3S_NIGHT === '1' ? [] : NIGHTLY)],
    globalSetup: 'test/k3s/setup.ts',
    // A real server needs half a GiB of memory.
    maxWorkers: IS_REAL ? 1 : 2,
    maxConcurrency: 3,
    // Every wait has its own timeout, which tells what it saw. This one tells nothing.
    testTimeout: 1_800_000,
    hookTimeout: IS_REAL ? 1_800_000 : 900_000,
  },
})
