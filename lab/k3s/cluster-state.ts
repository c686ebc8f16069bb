/** State that the parts of a running server share. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { isBefore } from '../kubernetes/build-info.ts'
import type { EtcdGatewayClient } from '../kubernetes/etcd-gateway.ts'
import type { Objects } from '../kubernetes/objects.ts'
import { writeSynced } from '../kubernetes/synced-file.ts'
import type { K3sPasswords } from './access.ts'
import { Authorities, bootstrapKey, decrypt, encrypt, savedAuthorities } from './authorities.ts'
import type { EmbeddedEtcd } from './embedded-etcd.ts'
import { readPasswd, reconcilePasswd, StoredPasswd, writePasswd } from './passwd.ts'
import type { ServerSettings } from './settings.ts'
import type { K3sStages } from './stages.ts'

export interface K3sServerState {
  readonly settings: ServerSettings
  readonly stages: K3sStages
  readonly authorities: Authorities
  /** A token rotation changes these passwords. */
  passwords: K3sPasswords
  /** Null if the datastore is external. */
  readonly member: EmbeddedEtcd | null
  readonly etcd: EtcdGatewayClient
  readonly objects: Objects
  isApiUp: boolean
}

const Bootstrap = z.object({ authorities: Authorities, passwd: StoredPasswd })

export const openBootstrap = (password: string, text: string): z.infer<typeof Bootstrap> =>
  Bootstrap.parse(decrypt(password, text))

/** Overwrites the bootstrap data in the datastore with the local files. */
export async function saveBootstrap({
  etcd,
  settings,
  authorities,
  passwords,
}: K3sServerState): Promise<void> {
  const { server } = passwords
  const bootstrap = { authorities, passwd: readPasswd(settings.directory) }
  await etcd.put(bootstrapKey(server), encrypt(server, bootstrap))
}

/** At startup, copies the bootstrap data from the datastore to disk, or to the datastore if it has none. */
export async function reconcileBootstrap(state: K3sServerState): Promise<void> {
  const { etcd, passwords, settings } = state
  const { directory } = settings
  const kept = await etcd.get(bootstrapKey(passwords.server))
  if (kept !== null) reconcilePasswd(directory, openBootstrap(passwords.server, kept.value).passwd)
  writePasswd(directory, passwords)
  if (kept === null) await saveBootstrap(state)
  recordBootstrap(state)
}

/** The path of a copy of the CAs in etcd's bootstrap data. The real k3s can read them while etcd is stopped. */
const bootstrapCopyPath = (directory: string): string => join(directory, 'db/etcd/fake-bootstrap')

export function recordBootstrap({ settings: { directory } }: K3sServerState): void {
  if (existsSync(join(directory, 'db/etcd')))
    writeSynced(bootstrapCopyPath(directory), JSON.stringify(savedAuthorities(directory)))
}

export const storedAuthorities = ({ directory }: ServerSettings): Authorities | null =>
  existsSync(bootstrapCopyPath(directory))
    ? Authorities.parse(JSON.parse(readFileSync(bootstrapCopyPath(directory), 'utf8')))
    : null

/** Since v1.35, k3s refuses to start if its first start was interrupted before it stored the bootstrap data. */
export function checkBootstrap({ directory, server }: ServerSettings): void {
  if (isBefore(35) || server !== '' || existsSync(bootstrapCopyPath(directory))) return
  throw new Error(
    'failed to reconcile with local datastore: no bootstrap data found in datastore - check server token value and verify datastore integrity',
  )
}
