/** The fake k3s on a system like Kairos': with the etcd that is part of the real program, and the C library of both. */
import { copyFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { installK3s } from '../../k3s/install.ts'
import { copyLibraries } from '../disk.ts'

/** Where muster's tarball has its Node. */
const NODE = '/usr/lib/muster/node'

export async function addK3s(root: string): Promise<void> {
  // Emulated machines are slow, so that its clocks run as slowly as those of the real program.
  await installK3s(join(root, 'usr/bin/k3s'), { version: 'v1.33.10+k3s1', tempo: 1, node: NODE })
  await copyLibraries(process.execPath, root)
  for (const program of ['/usr/bin/etcd', '/usr/bin/setpriv']) {
    // It may be a link to busybox, as this computer has it.
    rmSync(join(root, program), { force: true })
    copyFileSync(program, join(root, program))
    await copyLibraries(program, root)
  }
}
