import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { allPages } from '../../lab/manual/pages.ts'

const ROOT = join(import.meta.dirname, '../..')

/** Matches muster's version numbers, but not IP addresses or the versions of other programs, such as v0.21.5. */
const RELEASE_NUMBER = /(?<![\d.v])0\.\d+\.\d+(?!\.?\d)/g

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')

it('the manual names no release but the current one', () => {
  const { version: currentRelease } = JSON.parse(read('package.json')) as { version: string }

  const mentions = allPages().flatMap((page) => {
    const releases = read(page).match(RELEASE_NUMBER) ?? []
    return releases.filter((release) => release !== currentRelease).map((release) => `${page}: ${release}`)
  })

  expect(mentions, 'update the version number, or move the text to CHANGELOG.md').toEqual([])
})
