/** Debian's snapd is unpacked, not installed. */
import { execFileSync } from 'node:child_process'
import { chmodSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll } from 'vitest'
import { useSharedDirectory } from '../../directories.ts'
import { snapFacts } from '../../host/os/engines/snap-facts.ts'
import { realSnap } from '../../host/os/engines/snap-real.ts'

const directory = useSharedDirectory()
beforeAll(() => {
  // apt downloads as an unprivileged user.
  chmodSync(directory, 0o777)
  execFileSync('apt-get', ['download', '-q', 'snapd'], { cwd: directory, stdio: 'ignore' })
  const [file = ''] = readdirSync(directory)
  execFileSync('dpkg-deb', ['-x', join(directory, file), directory])
})

snapFacts('the real snapd', async () => realSnap(directory))
