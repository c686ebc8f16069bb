import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { OLDEST } from '../../src/core/gossip/release-compatibility.ts'
import { compatibilityErrors } from './compatibility.ts'
import { featureErrors } from './features.ts'
import { floorErrors, importErrors, ROOMS } from './imports.ts'
import { mentionErrors, pageErrors, readKnown, readPages } from './mentions.ts'
import { purityErrors } from './purity.ts'
import { readSources } from './source.ts'
import { lockErrors, styleErrors } from './style.ts'

const ROOT = join(import.meta.dirname, '../..')

describe('the tree', () => {
  const sources = readSources(ROOT, ['src', 'test', 'sim', 'lab', 'scripts'])
  const core = sources.filter(({ path }) => ROOMS.core?.is.test(path))

  it('is seen whole: every room has files, and their imports and names are read', () => {
    for (const [name, { is }] of Object.entries(ROOMS))
      expect(
        sources.some(({ path }) => is.test(path)),
        name,
      ).toBe(true)
    expect(sources.length).toBeGreaterThan(200)
    expect(core.length).toBeGreaterThan(25)
    expect(sources.flatMap(({ module }) => module.staticImports).length).toBeGreaterThan(800)
  })

  it('imports along the arrows only', () => {
    expect(sources.flatMap(importErrors)).toEqual([])
  })

  it('has a core whose floors rest on those below them', () => {
    expect(core.flatMap(floorErrors)).toEqual([])
  })

  it('has features that take the time and the members from their context', () => {
    expect(sources.flatMap(featureErrors)).toEqual([])
  })

  it('has a pure core', () => {
    expect(core.flatMap(purityErrors)).toEqual([])
  })

  it('keeps the house rules', () => {
    expect(sources.flatMap(styleErrors)).toEqual([])
  })

  it('has nothing for a release that can no longer be in a cluster with this one', () => {
    expect(sources.flatMap((source) => compatibilityErrors(OLDEST, source))).toEqual([])
  })

  it('refers to nothing that is not there: no file, and no rule', () => {
    const known = readKnown(ROOT, sources)
    const pages = readPages(ROOT)
    expect(known.rules.size).toBe(21)
    expect(pages.length).toBeGreaterThan(5)
    expect(sources.flatMap((source) => mentionErrors(known, source))).toEqual([])
    expect(pages.flatMap((page) => pageErrors(known, page))).toEqual([])
  })

  it('locks every package by its checksum and without an address', () => {
    const lock = readFileSync(join(ROOT, 'package-lock.json'), 'utf8')
    expect(lockErrors(lock)).toEqual([])
    expect(lock.match(/"integrity"/g)?.length).toBeGreaterThan(200)
  })
})
