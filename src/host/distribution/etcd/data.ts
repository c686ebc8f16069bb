/**
 * Inspects the data directory of standalone etcd, which has this layout:
 *
 *     <directory>/data/marker.json      genesis and epoch, synced before etcd first starts
 *     <directory>/data/etcd/member/     written by etcd
 *     <directory>/data.aside-1-1/       moved aside: epoch 1, first time
 *     <directory>/etcd.log              etcd's output
 */
import { join } from 'node:path'
import { listDirectoryNames, UNREADABLE_ENTRY } from '../data-directory.ts'
import { type DataState, readMarker } from '../marker.ts'

export const dataDirectory = (directory: string): string => join(directory, 'data')
export const etcdDirectory = (directory: string): string => join(directory, 'data', 'etcd')
export const markerPath = (directory: string): string => join(directory, 'data', 'marker.json')

export function readData(directory: string): DataState {
  const memberDirectory = join(etcdDirectory(directory), 'member')
  const files = listDirectoryNames(memberDirectory)
  const hasLog = listDirectoryNames(join(memberDirectory, 'wal')).some(
    (name) => name.endsWith('.wal') || name === UNREADABLE_ENTRY,
  )
  return { hasLog, isPresent: files.length > 0, marker: readMarker(markerPath(directory)) }
}
