/** State that the parts of a running server share. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { isBefore } from '../kubernetes/baked.ts'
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
  /** Null with an external datastore, or one that no server can join. */
  readonly member: EmbeddedEtcd | null
  readonly etcd: EtcdGatewayClient
  readonly objects: Objects
  isApiUp: boolean
}

const Bootstrap = z.object({ authorities: Authorities, passwd: StoredPasswd })

export const openBootstrap = (password: string, text: string): z.infer<typeof Bootstrap> =>
  Bootstrap.parse(decrypt(password, text))

/** Replaces the datastore's bootstrap data by this disk's. */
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

/** At a start the datastore's bootstrap data replaces the disk's. Only missing data is written there. */
export async function settleBootstrap(state: K3sServerState): Promise<void> {
  const { etcd, passwords, settings } = state
  const { directory } = settings
  const kept = await etcd.get(bootstrapKey(passwords.server))
  if (kept !== null) reconcilePasswd(directory, openBootstrap(passwords.server, kept.value).passwd)
  writePasswd(directory, passwords)
  if (kept === null) await saveBootstrap(state)
  noteBootstrap(state)
}

/** A copy of the CAs in this etcd's bootstrap data. The real program reads them without a running etcd. */
const noted = (directory: string): string => join(directory, 'db/etcd/fake-bootstrap')

export function noteBootstrap({ settings: { directory } }: K3sServerState): void {
  if (existsSync(join(directory, 'db/etcd')))
    writeSynced(noted(directory), JSON.stringify(savedAuthorities(directory)))
}

export const storedAuthorities = ({ directory }: ServerSettings): Authorities | null =>
  existsSync(noted(directory)) ? Authorities.parse(JSON.parse(readFileSync(noted(directory), 'utf8'))) : null

/** Since v1.35, k3s does not start on data whose first start was cut off too early. */
export function checkBootstrap({ directory, server }: ServerSettings): void {
  if (isBefore(35) || server !== '' || existsSync(noted(directory))) return
  throw new Error(
    'failed to reconcile with local datastore: no bootstrap data found in datastore - check server token value and verify datastore integrity',
  )
}
