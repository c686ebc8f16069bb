import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { putFile, useEmptyDirectory } from '../directories.ts'

const directory = useEmptyDirectory()

it('`image serve` rejects a disk image that muster did not build', async () => {
  const image = putFile(join(directory, 'other.img'), 'something')
  // The command checks the interface first. A network namespace provides one that cannot reach the host's LAN.
  const setup = `ip link add lan up type veth peer name far; ip link set far up; ip address add 192.0.2.1/24 dev lan
    until ip link show lan | grep -q 'state UP'; do sleep 0.05; done; exec "$@"`
  const serve = [process.execPath, join(import.meta.dirname, '../../src/main.ts'), 'image', 'serve', image]
  const ran = await execa('unshare', ['--net', 'sh', '-ec', setup, 'sh', ...serve], { reject: false })
  expect(ran).toMatchObject({
    exitCode: 1,
    stderr: expect.stringMatching(/is not a disk image that muster built\n.*muster image make/),
  })
})
