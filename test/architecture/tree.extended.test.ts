import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { OLDEST_RELEASE } from '../../src/core/base/levels.ts'
import { cleanUpErrors } from './clean-up-hooks.ts'
import { compatibilityErrors } from './compatibility.ts'
import { featureErrors } from './features.ts'
import { COMPONENTS, coreLayerErrors, importCycles, importErrors } from './imports.ts'
import { mentionErrors, pageErrors, readKnown, readPages } from './mentions.ts'
import { purityErrors } from './purity.ts'
import { sharedToolErrors, unusedExceptions } from './shared-tools.ts'
import { readSources } from './source.ts'
import { lockErrors, styleErrors } from './style.ts'

const ROOT = join(import.meta.dirname, '../..')

describe('the source tree', () => {
  const sources = readSources(ROOT, ['src', 'test', 'sim', 'lab', 'scripts'])
  const core = sources.filter(({ path }) => COMPONENTS.core?.files.test(path))

  it('has at least one file in each component, such as core or cli, for which import rules are defined', () => {
    for (const [name, { files }] of Object.entries(COMPONENTS))
      expect(
        sources.some(({ path }) => files.test(path)),
        name,
      ).toBe(true)
    expect(sources.length).toBeGreaterThan(200)
    expect(core.length).toBeGreaterThan(25)
    expect(sources.flatMap(({ module }) => module.staticImports).length).toBeGreaterThan(800)
  })

  it('has no import that crosses a forbidden boundary between components', () => {
    expect(sources.flatMap(importErrors)).toEqual([])
  })

  it('has no import cycles in src, sim or lab, not even between types', () => {
    expect(importCycles(sources.filter(({ path }) => /^(src|sim|lab)\//.test(path)))).toEqual([])
  })

  it('has no file in src/core that imports from a higher layer of src/core', () => {
    expect(core.flatMap(coreLayerErrors)).toEqual([])
  })

  it('uses only context.clock for the time and context.members() for the member list in the daemon code under src/features', () => {
    expect(sources.flatMap(featureErrors)).toEqual([])
  })

  it('has no direct use of execa or child_process in src, or of timers in the daemon code of features, except in exempted files', () => {
    expect(sources.flatMap(sharedToolErrors)).toEqual([])
    expect(unusedExceptions(sources)).toEqual([])
  })

  it('has only deterministic code in src/core', () => {
    expect(core.flatMap(purityErrors)).toEqual([])
  })

  it('passes the code style check, which forbids skipped tests and suppressed type errors, among others', () => {
    expect(sources.flatMap(styleErrors)).toEqual([])
  })

  it('has no clean-up hook that throws if the set-up of its test has failed', () => {
    expect(sources.flatMap(cleanUpErrors)).toEqual([])
  })

  it('has no compatibility code for unsupported releases', () => {
    expect(sources.flatMap((source) => compatibilityErrors(OLDEST_RELEASE, source))).toEqual([])
  })

  it('has no comment or docs page that refers to a missing file, or to a rule number that docs/protocol.md lacks', () => {
    const known = readKnown(ROOT, sources)
    const pages = readPages(ROOT)
    expect(known.rules.size).toBeGreaterThan(32)
    expect(pages.length).toBeGreaterThan(5)
    expect(sources.flatMap((source) => mentionErrors(known, source))).toEqual([])
    expect(pages.flatMap((page) => pageErrors(known, page))).toEqual([])
  })

  it('has a package-lock.json in which every package has a checksum and no registry URL', () => {
    const lock = readFileSync(join(ROOT, 'package-lock.json'), 'utf8')
    expect(lockErrors(lock)).toEqual([])
    expect(lock.match(/"integrity"/g)?.length).toBeGreaterThan(200)
  })
})
