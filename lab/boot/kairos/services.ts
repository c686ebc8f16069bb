/** Adds etcd and a web page to the Kairos-like test system. */
import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { copyLibraries } from '../disk.ts'

const ETCD = '/usr/bin/etcd'

export async function addServices(root: string): Promise<void> {
  copyFileSync(ETCD, join(root, ETCD))
  await copyLibraries(ETCD, root)
  // init.sh serves this directory on port 80.
  mkdirSync(join(root, 'www'))
  writeFileSync(join(root, 'www/index.html'), 'Welcome to the shop.\n')
}
