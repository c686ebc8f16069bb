/** Sets up operator access in a disk image, so that the user can manage the cluster without logging in. */

import { existsSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { withOperators } from '../../config/image/disk-operator.ts'
import { CONFIG_DEFAULTS } from '../../config/merging/schema.ts'
import type { NodeConfig } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import { formatAuthorizedKeys } from '../../core/base/settings.ts'
import { formatMemberAddress } from '../../host/api/remote/https-client.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { makeOperatorKey, readOperatorKey } from '../operator/operator-key.ts'
import { readContexts } from '../sites/contexts-file.ts'
import { expandHome } from '../sites/contexts-path.ts'
import {
  changeUserContexts,
  chownToUser,
  type InvokingUser,
  makeUserDirectory,
} from '../sites/invoking-user.ts'

export const hasOperators = ({ settings }: NodeConfig): boolean => settings.cluster.operators.length > 0

/** Returns a warning if the image allows neither remote operator access nor a login. */
export function lockoutWarning(config: NodeConfig, hasLogin: boolean): string | null {
  if (
    hasLogin ||
    (hasOperators(config) && (config.remote.port !== 0 || config.remote.rendezvous.length > 0))
  ) {
    return null
  }

  const fix = hasOperators(config)
    ? 'add `remote: {}` below `muster:`'
    : 'run `muster operator new me.pem`, and add `remote: {}` and `operators: [WHAT IT PRINTS]` below `muster:`'
  return `warning: unless the system has an account, nobody can get into this cluster, not even for a kubeconfig: ${fix}`
}

export interface OperatorAccess {
  /** The cloud-config for the disk image. */
  readonly text: string
  readonly keyFile: string
  readonly warnings: readonly string[]
}

/** Adds the user as an operator, with their existing key for this cluster or a newly generated key. */
export async function grantOperatorAccess(
  user: InvokingUser,
  config: NodeConfig,
  text: string,
): Promise<OperatorAccess> {
  const { network, cluster } = config.settings
  const { byName: contexts, invalidEntries } = readContexts(user.contextsPath)
  const entryError = invalidEntries.get(network)
  if (entryError !== undefined) throw entryError

  const savedKeyFile = contexts.get(network)?.key
  const keyFile =
    savedKeyFile === undefined
      ? join(dirname(resolve(user.contextsPath)), `${network}.pem`)
      : expandHome(savedKeyFile, user.sudoAccount?.home)

  // Generate an operator key only if the user has never had one for this cluster. If contexts.yaml names a key file
  // that is missing, a new key would not help, because the existing machines authorize only the old key.
  const needsNewKey = savedKeyFile === undefined && !existsSync(keyFile)
  const { operator } = needsNewKey ? createUserKey(user, keyFile) : readOperatorKey(keyFile)

  const updatedText = withOperators(text, [operator, ...formatAuthorizedKeys(cluster)])
  if (updatedText === null) {
    throw new UsageError(
      'cannot add your operator key to the `muster:` block automatically, because of the block’s YAML layout',
      `add \`remote: {}\` and \`operators: [${operator}]\` to that block manually`,
    )
  }

  const keyOwner = user.sudoAccount === null ? 'you' : user.sudoAccount.name
  const warnings = [
    needsNewKey
      ? `The file names no operators, so ${keyOwner === 'you' ? 'you get' : `${keyOwner} gets`} a key: ${keyFile}. Keep a copy: you need it to manage the cluster.`
      : `The file names no operators, so the machines get your existing key: ${keyFile}.`,
  ]

  if (config.remote.rendezvous.length > 0) return { text: updatedText, keyFile, warnings }
  const address = cluster.address ?? null
  if (savedKeyFile === undefined && address !== null) {
    const sharedAddress = formatMemberAddress({
      host: address,
      port: config.remote.port || CONFIG_DEFAULTS.remote.port,
    })
    const site = { addresses: [sharedAddress], key: keyFile, network }
    await changeUserContexts(user, () => ({ sites: new Map([[network, site]]) }))
    warnings.push(
      `${network} is now in ${user.contextsPath}. \`muster image serve\` adds the machines that it sees join.`,
    )
  } else if (savedKeyFile === undefined) {
    warnings.push(
      `\`muster image serve\` adds ${network} to ${user.contextsPath} when it has seen the machines' addresses.`,
    )
  }
  return { text: updatedText, keyFile, warnings }
}

function createUserKey(user: InvokingUser, file: string): ReturnType<typeof makeOperatorKey> {
  try {
    makeUserDirectory(user, dirname(file))
  } catch (error) {
    throw new CliError(
      'MUSTER_E_OPERATOR_KEY',
      `cannot create the directory for your key: ${errorText(error)}`,
      'set MUSTER_CONTEXTS to a contexts.yaml in a writable directory; the key is stored next to it',
    )
  }

  const key = makeOperatorKey(file)
  chownToUser(user, file)
  return key
}
