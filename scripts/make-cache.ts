/**
 * `make-cache.ts BUNDLE CACHE` writes a bundle's code cache. It is a separate program, because V8 accepts a cache only
 * from a process with the same options.
 */
import { writeFileSync } from 'node:fs'
import type * as Cli from '../src/cli/command.ts'
import type * as Daemon from '../src/cli/run-daemon.ts'
import { makeCache } from './load-bundle.ts'

const [bundle = '', cache = ''] = process.argv.slice(2)
const code = await makeCache<typeof Cli & Partial<typeof Daemon>>(
  bundle,
  async ({ runCommand, loadDaemon }) => {
    // The help loads all commands in the bundle, and has no side effects.
    await runCommand(['help'], '')
    await loadDaemon?.()
  },
)
writeFileSync(cache, code)
