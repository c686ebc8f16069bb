import { readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { cacheOf, loadBundle, makeCache, WRAPPER } from '../../scripts/load-bundle.ts'
import { testDirectory } from '../directories.ts'

const write = (bundle: string, value: number): void =>
  writeFileSync(bundle, `${WRAPPER.start}module.exports = ${value};${WRAPPER.end}`)

it.for<[string, (bundle: string) => void, number, boolean]>([
  ['uses a V8 code cache that was made from the same code', () => undefined, 1, true],
  ['ignores a stale V8 code cache even if the code size is equal', (bundle) => write(bundle, 2), 2, false],
  [
    'ignores a damaged V8 code cache',
    (bundle) => writeFileSync(cacheOf(bundle), readFileSync(cacheOf(bundle)).fill(7, 64, 96)),
    1,
    false,
  ],
  ['ignores an empty V8 code cache', (bundle) => truncateSync(cacheOf(bundle)), 1, false],
  ['works without a V8 code cache', (bundle) => rmSync(cacheOf(bundle)), 1, false],
])('the loader of muster’s bundled JavaScript %s', async ([, change, value, usesCache]) => {
  const bundle = join(testDirectory(), 'bundle.cjs')
  write(bundle, 1)
  writeFileSync(cacheOf(bundle), await makeCache(bundle, () => undefined))
  change(bundle)
  expect(loadBundle(bundle)).toBe(value)
  expect(bundle in createRequire(bundle).cache).toBe(!usesCache)
})
