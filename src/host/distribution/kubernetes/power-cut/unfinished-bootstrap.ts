/**
 * Maintains a flag file that exists from the start of a cluster bootstrap until the datastore is first healthy. While
 * the file exists, no other server relies on the datastore, so starting over cannot create a second one (rule 4 of
 * docs/protocol.md). The plan cannot be used to tell whether the bootstrap finished, because the local copy may be
 * outdated after a power cut.
 */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { removeDurably, writeDurably } from '../../../base/files/durable-file.ts'
import type { KubernetesPaths } from '../paths.ts'

const flagFilePath = ({ marker }: KubernetesPaths): string => join(dirname(marker), 'muster-founding')

export const beginBootstrap = (paths: KubernetesPaths): Promise<void> => writeDurably(flagFilePath(paths), '')

export const isBootstrapUnfinished = (paths: KubernetesPaths): boolean => existsSync(flagFilePath(paths))

export async function finishBootstrap(paths: KubernetesPaths): Promise<void> {
  if (isBootstrapUnfinished(paths)) await removeDurably(flagFilePath(paths))
}
