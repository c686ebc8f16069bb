/** Debian's snapd is unpacked, not installed. */
import { execFileSync } from 'node:child_process'
import { chmodSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll } from 'vitest'
import { snapFacts } from '../../host/os/engines/snap-facts.ts'
import { realSnap } from '../../host/os/engines/snap-real.ts'

let directory: string
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'muster-snapd-'))
  // apt downloads as an unprivileged user.
  chmodSync(directory, 0o777)
  execFileSync('apt-get', ['download', '-q', 'snapd'], { cwd: directory, stdio: 'ignore' })
  const [file = ''] = readdirSync(directory)
  execFileSync('dpkg-deb', ['-x', join(directory, file), directory])
})
afterAll(() => rmSync(directory, { recursive: true }))

snapFacts('the real snapd', async () => realSnap(directory))
