/**
 * A note beside the marker says that this datastore was never reported healthy. So no plan has recorded it, nobody
 * has joined it, and its founder may begin anew (rule 4). The order alone does not prove that: after a power cut
 * the founder's plan may be older than the others'. Data without the note counts as finished.
 */
import { existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { removeDurably, writeDurably } from '../../../base/files/durable-file.ts'
import type { KubernetesPaths } from '../paths.ts'

const noteOf = ({ marker }: KubernetesPaths): string => join(dirname(marker), 'muster-founding')

export const beginBootstrap = (paths: KubernetesPaths): Promise<void> => writeDurably(noteOf(paths), '')

export const isBootstrapUnfinished = (paths: KubernetesPaths): boolean => existsSync(noteOf(paths))

export async function finishBootstrap(paths: KubernetesPaths): Promise<void> {
  if (isBootstrapUnfinished(paths)) await removeDurably(noteOf(paths))
}
