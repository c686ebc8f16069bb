import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'

/** Two major versions of each of these packages have several users, and npm can share only one version. */
const UNAVOIDABLE = /^(p-event|p-timeout)@/

// The build would bundle every duplicate. To remove a duplicate, install that version as a direct dependency and
// uninstall it again.
it('package-lock.json installs each version of a package only once', () => {
  const lock = JSON.parse(readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8'))
  const installed = Object.entries<{ version: string }>(lock.packages).map(
    ([path, { version }]) => `${path.split('node_modules/').at(-1)}@${version}`,
  )
  const duplicates = installed.filter((name, index) => installed.indexOf(name) !== index)
  expect(duplicates.filter((name) => !UNAVOIDABLE.test(name))).toEqual([])
})
