/** Warns about encrypted disks that lose their protection when machines leave the cluster. */
import type { DaemonClient } from '../../host/api/client.ts'
import { plain } from '../terminal/plain.ts'
import { nullIfUnanswered } from './affected-volumes.ts'

const UNKNOWN =
  'The daemon cannot tell whether this leaves an encrypted disk unprotected. If you use disk_encryption, check `muster status` afterwards.'

/** @param leaving IDs or names of members */
export async function diskLines(client: DaemonClient, leaving: readonly string[]): Promise<string[]> {
  if (leaving.length === 0) return []
  const answer = await client.diskWarnings({ leaving: leaving.join(',') }).catch(nullIfUnanswered)
  return answer?.warnings.map(plain) ?? [UNKNOWN]
}
