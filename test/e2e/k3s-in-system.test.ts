/** Tests the image build's k3s smoke test in a root that has only a shell. Requires root. */
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { staticBusybox } from '../../lab/machines/busybox.ts'
import { probeKubernetesVersion } from '../../src/tools/system/kubernetes.ts'
import { testDirectory } from '../directories.ts'

const VERSION = 'echo "k3s version v1.36.3+k3s1 (469d009f)"'

function check(program: string): Promise<string> {
  const root = testDirectory()
  for (const folder of ['bin', 'usr/bin', 'proc']) mkdirSync(join(root, folder), { recursive: true })
  copyFileSync(staticBusybox(), join(root, 'bin/sh'))
  writeFileSync(join(root, 'usr/bin/k3s'), program, { mode: 0o755 })
  return probeKubernetesVersion(root, 'k3s', new AbortController().signal)
}

it('the OS image build accepts a k3s binary that prints its version when run inside the image', async () => {
  await expect(check(`#!/bin/sh\n${VERSION}`)).resolves.toBe('v1.36.3+k3s1')
})

it.each([
  ['prints nothing', '#!/bin/sh\n', 'no output'],
  ['depends on a program that only the build host has', `#!/bin/bash\n${VERSION}`, '/usr/bin/k3s'],
])('the OS image build fails with a k3s binary that %s', async (_, program, reason) => {
  await expect(check(program)).rejects.toThrow(reason)
})
