import { expect, it } from 'vitest'
import lock from '../../package-lock.json' with { type: 'json' }

// The build would bundle every duplicate. To remove a duplicate, install that version as a direct dependency and
// uninstall it again.
it('package-lock.json installs each version of a package only once', () => {
  const installed = Object.entries(lock.packages).map(
    ([path, { version }]) => `${path.split('node_modules/').at(-1)}@${version}`,
  )
  expect(installed.filter((name, index) => installed.indexOf(name) !== index)).toEqual([])
})
