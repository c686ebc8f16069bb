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
import { listDirectoryNames, listQuarantined } from '../data-directory.ts'
import type { KubernetesData } from '../kubernetes/distro.ts'
import { readMarker } from '../marker.ts'
import type { K0sPaths } from './paths.ts'

export function readData({ etcd, pki, data, marker }: K0sPaths): KubernetesData {
  const hasLog = existsSync(join(etcd, 'member/snap/db'))
  const isPresent =
    hasLog ||
    listDirectoryNames(join(etcd, 'member')).length > 0 ||
    existsSync(join(data, 'db/state.db')) ||
    existsSync(join(pki, 'ca.key'))
  return { hasLog, isPresent, marker: readMarker(marker), isTombstone: false }
}

const quarantineBaseName = ({ data }: K0sPaths): string => join(data, 'server')

export const listQuarantinedK0sData = (paths: K0sPaths): string[] =>
  [quarantineBaseName(paths), paths.etcd].flatMap(listQuarantined)

/**
 * Moves k0s' cluster data into a new quarantine directory, after calling `beforeMove` with that directory's path.
 * muster.json, which identifies the data's cluster, moves last, so that an interrupted move can resume.
 */
export async function quarantineK0sData(
  paths: K0sPaths,
  epoch: number,
  beforeMove?: (quarantinePath: string) => Promise<void>,
): Promise<string> {
  const quarantinePath = await createQuarantineDirectory(paths, epoch)
  await beforeMove?.(quarantinePath)

  const { etcd, data, pki } = paths
  for (const path of [etcd, join(data, 'db')]) await moveInto(quarantinePath, path)
  await quarantineKubeletCredentials(paths, quarantinePath)
  await moveInto(quarantinePath, pki)
  return quarantinePath
}

/** Undoes {@link quarantineK0sData}, and deletes any partially restored data at the original paths. */
export async function restoreQuarantinedData(paths: K0sPaths, quarantinePath: string): Promise<void> {
  const { etcd, data, pki, kubeletConfig, kubeletPki } = paths
  const originalPaths = {
    etcd,
    db: join(data, 'db'),
    'kubelet-pki': kubeletPki,
    'kubelet.conf': kubeletConfig,
    pki,
  }
  for (const [name, path] of Object.entries(originalPaths)) {
    if (!existsSync(join(quarantinePath, name))) continue
    await rm(path, { recursive: true, force: true })
    await move(join(quarantinePath, name), path)
    await syncDirectory(dirname(path))
  }
}

/** Moves the kubelet's kubeconfig and certificates to a backup directory, so that k0s requests new credentials. */
export async function quarantineKubeletCredentials(
  paths: K0sPaths,
  existingQuarantine: string | null = null,
): Promise<void> {
  const { kubeletConfig, kubeletPki } = paths
  if (![kubeletConfig, kubeletPki].some(existsSync)) return

  const quarantinePath =
    existingQuarantine ?? (await createQuarantineDirectory(paths, readMarker(paths.marker)?.epoch ?? 0))
  await moveInto(quarantinePath, kubeletPki, 'kubelet-pki')
  await moveInto(quarantinePath, kubeletConfig)
}

async function createQuarantineDirectory(paths: K0sPaths, epoch: number): Promise<string> {
  let quarantinePath: string
  let suffix = 1
  do quarantinePath = `${quarantineBaseName(paths)}.aside-${epoch}-${suffix++}`
  while (existsSync(quarantinePath))

  await mkdir(quarantinePath, { recursive: true, mode: 0o700 })
  await syncDirectory(dirname(quarantinePath))
  return quarantinePath
}

async function moveInto(quarantinePath: string, path: string, name = basename(path)): Promise<void> {
  if (!existsSync(path)) return
  await move(path, join(quarantinePath, name))
  await syncDirectory(quarantinePath)
  await syncDirectory(dirname(path))
}

/** Renames a path, or copies and deletes it across file systems, because the kubelet's directory may be a mount. */
async function move(from: string, to: string): Promise<void> {
  try {
    await rename(from, to)
  } catch (error) {
    if (errorCode(error) !== 'EXDEV') throw error

    const partialPath = `${to}.part`
    await rm(partialPath, { recursive: true, force: true })
    await cp(from, partialPath, { recursive: true, preserveTimestamps: true })
    await syncTree(partialPath)
    await rename(partialPath, to)
    await rm(from, { recursive: true, force: true })
  }
}
