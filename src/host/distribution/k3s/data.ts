/**
 * Inspects k3s' data directory, which has this layout:
 *
 *     <data>/server/muster.json         genesis and epoch, synced before k3s first starts
 *     <data>/server/db/etcd/member/     written by etcd
 *     <data>/server/db/state.db         SQLite of a k3s without etcd: never created by muster
 *     <data>/server/tls/                the cluster's CA keys, which also belong to one epoch
 *     <data>/server.aside-1-1/          moved aside: epoch 1, first time
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { listDirectoryNames } from '../data-directory.ts'
import type { KubernetesData } from '../kubernetes/distro.ts'
import { readMarker } from '../marker.ts'
import type { ServerPaths } from './paths.ts'

export function readData({ server, etcd, marker }: ServerPaths): KubernetesData {
  // k3s treats etcd as initialised if the `wal` directory exists, even if it is empty. An unreadable directory
  // counts too, for which the listing has a placeholder entry.
  const walDirectory = join(etcd, 'member/wal')
  const hasLog = existsSync(walDirectory) || listDirectoryNames(walDirectory).length > 0
  const isPresent =
    hasLog ||
    listDirectoryNames(join(etcd, 'member')).length > 0 ||
    existsSync(join(server, 'db/state.db')) ||
    existsSync(join(server, 'tls/server-ca.key'))

  return {
    hasLog,
    isPresent,
    marker: readMarker(marker),
    isTombstone: existsSync(join(etcd, 'tombstone')),
  }
}
