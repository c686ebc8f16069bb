import { expect, it, onTestFinished } from 'vitest'
import { hostDebianArchitecture } from '../../../src/tools/system/architectures.ts'
import { provideNodeBinary } from '../../../src/tools/system/node.ts'

it('an OS image gets Node.js, and not the dynamic loader through which the tarball has started it', async () => {
  const { execPath } = process
  onTestFinished(() => void Object.assign(process, { execPath }))
  process.execPath = '/usr/local/lib/muster/carried/lib/loader'

  const binary = await provideNodeBinary(hostDebianArchitecture(), '', new AbortController().signal)
  expect(binary).toBe('/usr/local/lib/muster/node')
})
