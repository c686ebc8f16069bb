/**
 * `server/cred/passwd` holds the join passwords of servers and agents. The first start and each token rotation copy it
 * to the datastore. At startup that copy replaces a differing file, but k3s refuses to start if the file is newer.
 */
import { existsSync, readFileSync, statSync, utimesSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { scaled } from '../kubernetes/build-info.ts'
import { Fatal, log } from '../kubernetes/log.ts'
import type { K3sPasswords } from './access.ts'
import { writePrivate } from './authorities.ts'

export const StoredPasswd = z.object({ content: z.string(), atMs: z.number() })
export type StoredPasswd = z.infer<typeof StoredPasswd>

const pathIn = (directory: string): string => join(directory, 'cred/passwd')

/** Like k3s, writes the file only if the passwords have changed. */
export function writePasswd(directory: string, { server, node }: K3sPasswords): void {
  const path = pathIn(directory)
  const content = `${node},node,node,k3s:agent\n${server},server,server,k3s:server\n`
  if (!existsSync(path) || readFileSync(path, 'utf8') !== content) writePrivate(path, content)
}

export function readPasswd(directory: string): StoredPasswd {
  const path = pathIn(directory)
  return { content: readFileSync(path, 'utf8'), atMs: statSync(path).mtimeMs }
}

/** The tolerance for clock skew between servers. */
const SKEW_MS = 3_000

export function reconcilePasswd(directory: string, kept: StoredPasswd): void {
  const path = pathIn(directory)
  if (existsSync(path)) {
    const { content, atMs } = readPasswd(directory)
    if (content === kept.content) return
    if (atMs - kept.atMs >= scaled(SKEW_MS)) {
      throw new Fatal(
        `${path} newer than datastore and could cause a cluster outage. Remove the file(s) from disk and restart to be recreated from datastore.`,
      )
    }
    log('warning', `${path} will be updated from the datastore.`)
  } else log('warning', `${path} doesn't exist. continuing...`)
  writePrivate(path, kept.content)
  utimesSync(path, kept.atMs / 1_000, kept.atMs / 1_000)
}
