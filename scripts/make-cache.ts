/**
 * `make-cache.ts BUNDLE CACHE` writes a bundle's code cache. It is a separate program, because V8 accepts a cache only
 * from a process with the same options.
 */
import { writeFileSync } from 'node:fs'
import type * as Cli from '../src/cli/command.ts'
import { makeCache } from './load-bundle.ts'

const [bundle = '', cache = ''] = process.argv.slice(2)
// The help loads all commands in the bundle, and has no side effects.
writeFileSync(cache, await makeCache<typeof Cli>(bundle, ({ runCommand }) => runCommand(['help'], '')))
