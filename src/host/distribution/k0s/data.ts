/**
 * Inspects k0s' data directory, and moves old data aside. The layout is:
 *
 *     <data>/pki/muster.json            genesis and epoch, synced before k0s first starts
 *     <data>/pki/ca.key                 the cluster's CA key, which also belongs to one epoch
 *     <data>/etcd/member/snap/db        tells k0s that it has joined (cmd/controller, needToJoin)
 *     <data>/db/state.db                SQLite of a k0s without etcd (kine): never created by muster
 *     <data>/kubelet.conf, kubelet/pki  the kubelet's credentials, tied to one cluster and one server
 *     <data>/server.aside-1-1/          all of these, moved aside: epoch 1, first time
 *     <data>/etcd.aside-1-before-2/     a copy of etcd/, from before the membership reset for epoch 2
 */
import { existsSync } from 'node:fs'
import { cp, mkdir, rename, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode } from '../../../core/base/error-text.ts'
import { syncDirectory, syncTree } from '../../base/files/durable-file.ts'
import { asideOf, namesIn } from '../data-directory.ts'
import type { KubernetesData } from '../kubernetes/distro.ts'
import { readMarker } from '../marker.ts'
import type { K0sPaths } from './paths.ts'

export function readData({ etcd, pki, data, marker }: K0sPaths): KubernetesData {
  const hasLog = existsSync(join(etcd, 'member/snap/db'))
  const isPresent =
    hasLog ||
    namesIn(join(etcd, 'member')).length > 0 ||
    existsSync(join(data, 'db/state.db')) ||
    existsSync(join(pki, 'ca.key'))
  return { hasLog, isPresent, marker: readMarker(marker), isTombstone: false }
}

const asideName = ({ data }: K0sPaths): string => join(data, 'server')

export const asideIn = (paths: K0sPaths): string[] => [asideName(paths), paths.etcd].flatMap(asideOf)

/**
 * Moves k0s' cluster data into a new backup directory, after calling `before` with that directory's path. muster.json,
 * which identifies the data's cluster, moves last, so that an interrupted move can resume.
 */
export async function setAside(
  paths: K0sPaths,
  epoch: number,
  before?: (aside: string) => Promise<void>,
): Promise<string> {
  const aside = await asideDirectory(paths, epoch)
  await before?.(aside)
  const { etcd, data, pki } = paths
  for (const path of [etcd, join(data, 'db')]) await moveInto(aside, path)
  await setKubeletAside(paths, aside)
  await moveInto(aside, pki)
  return aside
}

/** Undoes {@link setAside}, and deletes any partially restored data at the original paths. */
export async function takeBack(paths: K0sPaths, aside: string): Promise<void> {
  const { etcd, data, pki, kubeletConfig, kubeletPki } = paths
  const kept = { etcd, db: join(data, 'db'), 'kubelet-pki': kubeletPki, 'kubelet.conf': kubeletConfig, pki }
  for (const [name, path] of Object.entries(kept)) {
    if (!existsSync(join(aside, name))) continue
    await rm(path, { recursive: true, force: true })
    await move(join(aside, name), path)
    await syncDirectory(dirname(path))
  }
}

/** Moves the kubelet's kubeconfig and certificates to a backup directory, so that k0s requests new credentials. */
export async function setKubeletAside(paths: K0sPaths, given: string | null = null): Promise<void> {
  const { kubeletConfig, kubeletPki } = paths
  if (![kubeletConfig, kubeletPki].some(existsSync)) return
  const aside = given ?? (await asideDirectory(paths, readMarker(paths.marker)?.epoch ?? 0))
  await moveInto(aside, kubeletPki, 'kubelet-pki')
  await moveInto(aside, kubeletConfig)
}

async function asideDirectory(paths: K0sPaths, epoch: number): Promise<string> {
  let aside: string
  let n = 1
  do aside = `${asideName(paths)}.aside-${epoch}-${n++}`
  while (existsSync(aside))
  await mkdir(aside, { recursive: true, mode: 0o700 })
  await syncDirectory(dirname(aside))
  return aside
}

async function moveInto(aside: string, path: string, name = basename(path)): Promise<void> {
  if (!existsSync(path)) return
  await move(path, join(aside, name))
  await syncDirectory(aside)
  await syncDirectory(dirname(path))
}

/** Renames a path, or copies and deletes it across file systems, because the kubelet's directory may be a mount. */
async function move(from: string, to: string): Promise<void> {
  try {
    await rename(from, to)
  } catch (error) {
    if (errorCode(error) !== 'EXDEV') throw error
    const part = `${to}.part`
    await rm(part, { recursive: true, force: true })
    await cp(from, part, { recursive: true, preserveTimestamps: true })
    await syncTree(part)
    await rename(part, to)
    await rm(from, { recursive: true, force: true })
  }
}
