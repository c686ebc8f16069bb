/**
 * Preserves the newest network token across a factory reset, in a form that can only join the existing cluster. The
 * token in the cloud-config is invalid after a rotation. If it was created for a single machine (`--expect 1`), it
 * would also form a second cluster.
 *
 *     /oem/muster-cluster    always kept current, because a reset from the boot menu runs without muster
 *     /oem/muster-rejoin     a copy that the factory reset leaves for the next boot
 *     STATE/rejoin           where the daemon moves that copy, so that `muster reset` returns to the configured token
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { encodeToken, parseToken, type Token } from '../../core/base/token.ts'
import { sha256Hex } from '../base/files/checksum.ts'
import { removeDurably, writeDurably } from '../base/files/durable-file.ts'

export const CLUSTER_FILE = 'oem/muster-cluster'
export const REJOIN_FILE = 'oem/muster-rejoin'
const STATE_REJOIN_FILE = 'rejoin'

const rejoinSchema = z.object({
  /**
   * The hash of the configured token that the saved token replaces. If an operator configures a different token, the
   * hash no longer matches and the saved token is ignored.
   */
  insteadOf: z.string(),
  token: z.string(),
})

const hashToken = (token: Token): string => sha256Hex(encodeToken(token))

/** Formats the file that makes `pinned`, which can only join the existing cluster, replace the configured token. */
export const rejoinText = (configured: Token, pinned: Token): string =>
  `${JSON.stringify({ insteadOf: hashToken(configured), token: encodeToken(pinned) })}\n`

interface Machine {
  readonly root: string
  readonly stateDirectory: string
  /** Whether the machine has not saved any state yet. */
  readonly isNew: boolean
}

/** Returns the token with which a factory-reset machine rejoins its cluster, or null to use the configured token. */
export async function rejoinToken(
  configured: Token,
  { root, stateDirectory, isNew }: Machine,
): Promise<Token | null> {
  const resetCopyPath = join(root, REJOIN_FILE)
  const statePath = join(stateDirectory, STATE_REJOIN_FILE)

  const resetCopy = isNew ? await readFile(resetCopyPath, 'utf8').catch(() => null) : null
  if (resetCopy !== null) {
    await writeDurably(statePath, resetCopy)
    await removeDurably(resetCopyPath)
  }

  try {
    const { insteadOf, token } = rejoinSchema.parse(JSON.parse(await readFile(statePath, 'utf8')))
    return insteadOf === hashToken(configured) ? parseToken(token) : null
  } catch {
    return null
  }
}
