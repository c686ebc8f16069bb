/** Obtains the recovery key for an encrypted image and verifies that the user saved it. Only the public key is kept. */
import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { ConfigError, type ConfigIssue } from '../../config/config-error.ts'
import { readConfigFile } from '../../config/reading/config-files.ts'
import type { NodeConfig } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import { writeDurablySync } from '../../host/base/files/durable-file.ts'
import {
  deriveRecoveryKeyPair,
  newRecoveryKey,
  recoveryKeyFingerprint,
} from '../../host/os/encrypted-layout/recovery-key.ts'
import type { Context } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import {
  chownToUser,
  findInvokingUser,
  type InvokingUser,
  makeUserDirectory,
} from '../sites/invoking-user.ts'
import { promptUser } from '../terminal/confirm.ts'
import type { Io } from '../terminal/io.ts'

/** The escape sequence that clears the screen and the scrollback buffer. */
const CLEAR_SCREEN = '\x1b[H\x1b[2J\x1b[3J'

/** Returns the public part of the recovery key. `file` is the value of --recovery-key. */
export async function obtainRecoveryKey(
  { network, networkId }: Pick<NodeConfig['settings'], 'network' | 'networkId'>,
  file: string | undefined,
  { io, printNote }: Pick<Context, 'io' | 'printNote'>,
): Promise<string> {
  const user = await findInvokingUser(io)
  // Include the network ID in the file name, so that a new cluster does not reuse the recovery key of an earlier
  // cluster with the same name. The user may have lost that key.
  const publicKeyFile = join(
    dirname(resolve(user.contextsPath)),
    `${network}.${networkId.slice(0, 8)}.recovery.pub`,
  )
  if (file === undefined && existsSync(publicKeyFile)) {
    const publicKey = readFileSync(publicKeyFile, 'utf8')
    printNote(
      `The image reuses the existing recovery key ${recoveryKeyFingerprint(publicKey)}. If you have lost that key, delete ${publicKeyFile}.`,
    )
    return publicKey
  }

  const publicKey =
    file === undefined ? await promptForRecoveryKey(network, io) : readOrCreateKeyFile(file, user)
  makeUserDirectory(user, dirname(publicKeyFile))
  writeDurablySync(publicKeyFile, publicKey)
  chownToUser(user, publicKeyFile)

  printNote(
    `Store the recovery key ${recoveryKeyFingerprint(publicKey)}${file === undefined ? '' : ` in ${file}`} separately from the machines. muster does not keep a copy.`,
  )
  return publicKey
}

function readOrCreateKeyFile(file: string, user: InvokingUser): string {
  const issues: ConfigIssue[] = []
  try {
    if (!existsSync(file)) {
      writeDurablySync(file, `${newRecoveryKey()}\n`)
      chownToUser(user, file)
    }
    const keyFile = readConfigFile(file, false, issues)
    if (keyFile !== null) return deriveRecoveryKeyPair(keyFile.text).publicHalf
  } catch (error) {
    throw new UsageError(
      `--recovery-key ${file}: ${errorText(error)}`,
      'specify a file that contains only the recovery key, or a new file for a generated key',
    )
  }
  throw new ConfigError(issues)
}

async function promptForRecoveryKey(network: string, io: Io): Promise<string> {
  if (io.stdin.isTTY !== true) {
    throw new UsageError(
      '`disk_encryption` needs a recovery key, and there is no terminal to display the key',
      'add --recovery-key FILE to save the key to a file',
    )
  }

  const key = newRecoveryKey()
  const keyName = recoveryKeyFingerprint(deriveRecoveryKeyPair(key).publicHalf)

  for (;;) {
    const instructions =
      'This key unlocks a disk when no unlock server can, and is stored nowhere. Write it down, and press Enter.'
    await promptUser(`The recovery key ${keyName} of ${network}:\n\n    ${key}\n\n${instructions}`, io)
    io.stderr.write(CLEAR_SCREEN)

    const typedKey = await promptUser('Type the recovery key, or an earlier one that you want to keep:', io)
    if (typedKey === '') {
      throw new CliError(
        'MUSTER_E_DECLINED',
        'no recovery key was entered, so nothing was built',
        'enter the recovery key at the prompt, or add --recovery-key FILE',
      )
    }

    try {
      return deriveRecoveryKeyPair(typedKey).publicHalf
    } catch (error) {
      io.stderr.write(`${errorText(error)}\n`)
    }
  }
}
