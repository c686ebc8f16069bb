/**
 * Reads all settings from files and the environment. Returns a complete NodeConfig, or throws all errors at once.
 *
 *     files ─▶ documents ─▶ `muster:` of each, checked ─▶ merged ─┬▶ token ─▶ settings
 *                        └▶ Kairos' blocks ─▶ table ──────────────┘
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { decryptedSettingsAdvice } from './config/cluster/decrypted-settings.ts'
import { describeIgnoredKeys } from './config/cluster/ignored-keys.ts'
import type { LocalManifest } from './config/cluster/manifests.ts'
import {
  publicFileWarnings,
  readToken,
  readTokenFile,
  type TokenText,
} from './config/cluster/network-token.ts'
import { readCluster, readSettings } from './config/cluster/settings.ts'
import { unsetSettings } from './config/cluster/unset-settings.ts'
import { ConfigError, type ConfigIssue, formatLocation, NO_LOCATION } from './config/config-error.ts'
import { type ParsedKairosConfig, readKairosBlocks } from './config/kairos/kairos-blocks.ts'
import { publicDatabaseWarnings } from './config/local/external-db.ts'
import { emptyToUndefined, type HostFlags, readHostSettings } from './config/local/host-settings.ts'
import { OptionalFiles } from './config/local/optional-files.ts'
import { ingressPortWarnings, manifestPortWarnings, portErrors } from './config/local/ports.ts'
import { ignoredUserDataErrors, readConfigDocuments } from './config/merging/config-documents.ts'
import { type MergedConfig, mergeBlocks } from './config/merging/merged-config.ts'
import { readMusterBlock, TOKEN_HINT } from './config/merging/muster-block.ts'
import { legacyTokenBlockError, otherProviderError, remoteConfigError } from './config/merging/overlooked.ts'
import type { NodeConfig } from './config/node-config.ts'
import { templateWarnings } from './config/reading/cloud-init.ts'
import { isMissingOptionalFile } from './config/reading/config-files.ts'
import type { ConfigDocument } from './config/reading/document.ts'
import { lookalikeCharacterHint, pasteMistakeHint } from './config/reading/pasted-text.ts'
import type { HostProblem } from './core/base/problem.ts'
import { SETTINGS, type SettingName } from './core/base/setting-keys.ts'
import type { ClusterSettings } from './core/base/settings.ts'
import { deriveKeys } from './core/base/token.ts'
import { readMachineEnvironment } from './host/base/environment/machine-environment.ts'
import { KAIROS_CLOUD_CONFIG } from './host/os/kairos/cloud-config.ts'

export { refuseWeakToken } from './config/cluster/network-token.ts'
export { ConfigError, type ConfigIssue } from './config/config-error.ts'
export { configuredHosts } from './config/local/configured-hosts.ts'
export { buildOriginOptions } from './config/local/host-settings.ts'
export { musterPorts } from './config/local/ports.ts'
export { readDiskEncryptionSetting, updateUnencryptedCopy } from './config/machine/at-boot.ts'
export {
  commitEmbeddedSettings,
  EXPOSURE_HINT,
  embeddedNetworkError,
  imageExposureError,
  readMachineOutline,
  revertEmbeddedSettings,
} from './config/machine/embedded-settings.ts'
export { withFailurePolicy } from './config/manifest/failure-policy.ts'
export { manifestObjects } from './config/manifest/manifest-objects.ts'
export type { NodeConfig } from './config/node-config.ts'
export { printableConfig, printablePlan, settingsAsFiles } from './config/print.ts'
export { isKairos } from './config/reading/config-files.ts'

export interface ConfigInputs {
  /** The files from --config. If the list is empty, MUSTER_CONFIG or the default locations are used. */
  readonly files: readonly string[]
  /** Texts to read instead of the contents of these files, which need not exist. */
  readonly texts?: ReadonlyMap<string, string>
  /** Environment variables, such as MUSTER_CONFIG, MUSTER_TOKEN_FILE, MUSTER_STATE and MUSTER_SOCKET. */
  readonly env: Readonly<Record<string, string | undefined>>
  /** Command-line flags, which override the environment and the files. */
  readonly flags: HostFlags
  /** The root directory for the default configuration locations. Tests override it. */
  readonly root?: string
  /**
   * Set if this machine may already be a cluster member. Errors that concern only new machines are then returned in
   * {@link NodeConfig.newMachineErrors} instead of thrown, so that the member still starts.
   */
  readonly mayBeMember?: boolean
  /**
   * Set if the configuration is meant for other machines. Files that it refers to may then be missing on this machine.
   */
  readonly isForOthers?: boolean
  /** When a disk image is built: the contents of the manifest files inside the OS image, by absolute path. */
  readonly inImage?: ReadonlyMap<string, Uint8Array>
}

export interface ClusterFiles
  extends Pick<NodeConfig, 'omittedKeys' | 'manifests' | 'advice' | 'ignoredKeyNotes'> {
  readonly cluster: ClusterSettings
  /** The network token, or null if the configuration files contain none. */
  readonly token: Pick<NodeConfig, 'token' | 'truncatedTokens'> | null
}

/** Reads the cluster-wide settings for a running cluster. The files do not need a token. */
export function readClusterFiles(
  files: readonly string[],
  env: ConfigInputs['env'],
  texts: ReadonlyMap<string, string> = new Map(),
): ClusterFiles {
  // The last argument makes the token optional.
  const config = readConfiguration({ files, texts, env, flags: {}, isForOthers: true }, false)
  const cluster = config.token === null ? config.cluster : config.settings.cluster
  const advice = [...config.advice, ...decryptedSettingsAdvice(cluster)]
  if (config.token === null) return { ...config, advice }
  const { token, truncatedTokens, omittedKeys, manifests, ignoredKeyNotes: ignored } = config
  return {
    cluster,
    token: { token, truncatedTokens },
    omittedKeys,
    manifests,
    advice,
    ignoredKeyNotes: ignored,
  }
}

export const readConfig = (inputs: ConfigInputs): NodeConfig => readConfiguration(inputs, true)

type WithoutToken = ClusterFiles & { readonly token: null }

function readConfiguration(inputs: ConfigInputs, needsToken: true): NodeConfig
function readConfiguration(inputs: ConfigInputs, needsToken: false): NodeConfig | WithoutToken
function readConfiguration(inputs: ConfigInputs, needsToken: boolean): NodeConfig | WithoutToken {
  const { files, flags, root = '/', mayBeMember = false, isForOthers = false, inImage } = inputs
  const machine = isForOthers ? null : readMachineEnvironment(inputs.env, root)
  // The service's token file and directories belong to the service's configuration files only.
  const hasExplicitFiles = files.length > 0 || Boolean(inputs.env.MUSTER_CONFIG)
  const env = machine === null || hasExplicitFiles ? inputs.env : machine.service

  const errors: ConfigIssue[] = []
  // These errors stop a new machine, but not a machine that may already be a member.
  const bootstrapErrors: ConfigIssue[] = []
  const warnings: HostProblem[] = []
  const advice: HostProblem[] = []
  const localManifests: LocalManifest[] = []

  const texts = new Map(inputs.texts)
  const tokenFile = emptyToUndefined(env.MUSTER_TOKEN_FILE)
  const sources = readSources({ files, env, root }, tokenFile !== undefined, errors, texts)
  const { documents, muster, kairos } = sources

  const skipsToken = !needsToken && !sources.hasToken
  const text = skipsToken ? null : findTokenText(tokenFile, documents, muster, kairos, errors, warnings)
  if (text === null && files.length === 0 && !env.MUSTER_CONFIG) {
    errors.push(...ignoredUserDataErrors(root, documents))
  }
  const token = text === null ? null : readToken(text, kairos, errors, warnings)

  warnings.push(...sourceWarnings(sources, root))
  const otherProviderErrors = documents.flatMap((document) => otherProviderError(document, root) ?? [])
  bootstrapErrors.push(...otherProviderErrors)

  const settingsInputs = {
    muster,
    kairos,
    tokenText: text,
    token,
    errors,
    bootstrapErrors,
    mayBeMember,
    warnings,
    advice,
    localManifests,
    filesInImage: inImage,
  }

  const settings = skipsToken ? null : readSettings(settingsInputs)
  const cluster = skipsToken ? readCluster(settingsInputs) : null
  const optionalFiles = new OptionalFiles()
  const host = readHostSettings({
    ...settingsInputs,
    flags,
    env,
    machine,
    root,
    isForOtherMachines: isForOthers,
    optionalFiles,
  })
  const clusterSettings = settings?.cluster ?? cluster
  if (clusterSettings !== null) {
    bootstrapErrors.push(...portErrors(host, clusterSettings, muster))
    warnings.push(...ingressPortWarnings(host, clusterSettings))
    advice.push(...manifestPortWarnings(localManifests, host, clusterSettings))
  }

  if (!mayBeMember || errors.length > 0) errors.push(...optionalFiles.errors())
  // A member's daemon takes these warnings from `optionalFiles`, so that they end when the file is fixed.
  if (!mayBeMember) warnings.push(...optionalFiles.warnings())

  const fatalErrors = errors.filter((error) => !isForOthers || !isMissingOptionalFile(error))
  if (!mayBeMember || fatalErrors.length > 0) fatalErrors.push(...bootstrapErrors)
  const ignored = isForOthers ? describeIgnoredKeys(muster, kairos) : []

  if (fatalErrors.length === 0 && cluster !== null) {
    return {
      cluster,
      token: null,
      omittedKeys: unsetSettings(muster, kairos),
      manifests: localManifests,
      advice,
      ignoredKeyNotes: ignored,
    }
  }

  if (fatalErrors.length > 0 || token === null || settings === null) {
    throw new ConfigError(prepareForDisplay(fatalErrors, texts))
  }

  // A pinned token never forms a cluster, so errors in the settings for forming one do not matter then.
  const newMachineErrors = optionalFiles
    .errors()
    .concat(settings.pin === null ? bootstrapErrors : otherProviderErrors)
  return {
    token: token.token,
    truncatedTokens: token.truncatedTokens,
    weakTokenIssue: token.weakTokenIssue,
    settings,
    ...host,
    optionalFiles,
    warnings: [...warnings, ...kairos.warnings, ...(mayBeMember ? [] : advice)],
    advice,
    ignoredKeyNotes: ignored,
    newMachineErrors: prepareForDisplay(newMachineErrors, texts),
    manifests: localManifests,
    // The settings that the configuration files leave unset are not compared with the cluster's settings. Treat a
    // list as unset if one of its files failed to load, or muster would report a false difference.
    omittedKeys: [...unsetSettings(muster, kairos), ...incompleteLists(bootstrapErrors)],
    sources: documents.map(({ file }) => file),
  }
}

/** The parsed configuration files, before their values are turned into settings. */
interface ConfigSources {
  readonly documents: readonly ConfigDocument[]
  /** The `muster:` block of each file. */
  readonly blocks: Parameters<typeof mergeBlocks>[0]
  /** The result of merging `blocks`. */
  readonly muster: MergedConfig
  readonly kairos: ParsedKairosConfig
  /** Whether the user has set a token or a token file, even with an invalid value or under a mistyped key. */
  readonly hasToken: boolean
}

/** Parses and merges the files. Adds their errors to `errors`, and their contents to `texts`. */
function readSources(
  { files, env, root }: Required<Pick<ConfigInputs, 'files' | 'env' | 'root'>>,
  hasTokenFileInEnv: boolean,
  errors: ConfigIssue[],
  texts: Map<string, string>,
): ConfigSources {
  const documents = readConfigDocuments(files, env.MUSTER_CONFIG, root, hasTokenFileInEnv, errors, texts)
  const hasUnreadableFiles = errors.length > 0
  // If no file is readable, report only that error instead of one error for each missing setting.
  if (documents.length === 0 && hasUnreadableFiles) {
    throw new ConfigError(errors.map((error) => withPasteHint(error, texts)))
  }

  const blocks = documents.flatMap((document) => readMusterBlock(document, errors) ?? [])
  const muster = mergeBlocks(blocks, hasUnreadableFiles, errors)
  const hasTokenFile = hasTokenFileInEnv || muster.isSet('token_file')
  const isNamed = (key: string): boolean => muster.isSet(key) || (key === 'token' && hasTokenFile)
  const kairos = readKairosBlocks(documents, isNamed, errors)

  const hasToken =
    isNamed('token') || kairos.draft.token !== null || kairos.misspellingOf('p2p.network_token') !== null
  return { documents, blocks, muster, kairos, hasToken }
}

/** Returns the warnings that concern the files themselves, such as a secret in a file that other users can read. */
function sourceWarnings({ documents, blocks, muster, kairos }: ConfigSources, root: string): HostProblem[] {
  const warnings: HostProblem[] = [
    ...publicFileWarnings(documents, blocks, kairos),
    ...documents.flatMap(templateWarnings),
    ...publicDatabaseWarnings(documents, muster, kairos),
  ]
  if (existsSync(join(root, KAIROS_CLOUD_CONFIG))) return warnings

  for (const error of documents.flatMap((document) => remoteConfigError(document) ?? [])) {
    const message = `${formatLocation(error)}: ${error.message}`
    warnings.push({ code: 'config.ignored', message, hint: error.hint })
  }
  return warnings
}

const prepareForDisplay = (
  errors: readonly ConfigIssue[],
  texts: ReadonlyMap<string, string>,
): ConfigIssue[] => sortedByLocation(errors).map((error) => withPasteHint(error, texts))

/** Returns the list settings that lack an entry because of one of these errors. */
const incompleteLists = (errors: readonly ConfigIssue[]): SettingName[] =>
  (['k3s.manifests', 'k3s.images', 'k3s.artefacts'] as const).filter((name) =>
    errors.some(({ key }) => key?.startsWith(`muster.${SETTINGS[name].keys[0]}`)),
  )

/**
 * Earlier releases truncated some line-wrapped network tokens. If the cluster was formed with a truncated token,
 * returns the configuration with that token, so that this machine stays in its cluster.
 */
export function asBootstrapped(config: NodeConfig, networkId: string | null): NodeConfig {
  const token = config.truncatedTokens.find((candidate) => deriveKeys(candidate).networkId === networkId)
  if (token === undefined) return config
  return { ...config, token, settings: { ...config.settings, networkId: deriveKeys(token).networkId } }
}

function sortedByLocation(errors: readonly ConfigIssue[]): ConfigIssue[] {
  const files = [...new Set(errors.map(({ file }) => file))]
  const rank = (file: string | null): number => (file === null ? files.length : files.indexOf(file))
  return errors.toSorted((a, b) => rank(a.file) - rank(b.file) || (a.line ?? 0) - (b.line ?? 0))
}

/** Adds a hint to an error if the text near the reported line has a copy-and-paste mistake. */
function withPasteHint(error: ConfigIssue, texts: ReadonlyMap<string, string>): ConfigIssue {
  const { file, line, key, hint } = error
  const lines = (file === null ? undefined : texts.get(file))?.split('\n')
  if (lines === undefined || line === null) return error

  const isFileError = key === null || key === 'muster'
  const textAt = (lineNumber: number): string => lines[lineNumber - 1]?.replace(/\s#.*$/, '') ?? ''
  const suspectLines = isFileError ? [line, line + 1, line - 1] : [line]
  const strayCharacterHints = suspectLines.map(textAt).map(pasteMistakeHint)
  const pasteHint =
    lookalikeCharacterHint(textAt(line)) ?? strayCharacterHints.find((candidate) => candidate !== null)
  return pasteHint == null ? error : { ...error, hint: `${pasteHint}; if that does not help: ${hint}` }
}

/** Finds the token's text. The environment overrides files, and `muster:` overrides the Kairos blocks. */
function findTokenText(
  tokenFileFromEnv: string | undefined,
  documents: readonly ConfigDocument[],
  muster: MergedConfig,
  kairos: ParsedKairosConfig,
  errors: ConfigIssue[],
  warnings: HostProblem[],
): TokenText | null {
  const { token, token_file } = muster.values
  const fileLocation =
    tokenFileFromEnv === undefined
      ? muster.locationOf('token_file')
      : { file: null, line: null, key: 'MUSTER_TOKEN_FILE' }
  const file = tokenFileFromEnv ?? token_file

  if (token !== undefined && file !== undefined) {
    errors.push({
      ...fileLocation,
      message: `this setting names a token file, but a token is also set in ${formatLocation(muster.locationOf('token'))}`,
      hint: 'set either the token or the token file, not both',
    })
    return null
  }

  if (file !== undefined) return readTokenFile(file, fileLocation, errors, warnings)
  if (token !== undefined) return { text: token, location: muster.locationOf('token'), isKairos: false }
  if (kairos.draft.token !== null) {
    return { text: kairos.draft.token, location: kairos.locationOf('p2p.network_token'), isKairos: true }
  }

  const isAlreadyReported =
    muster.mayBeSet('token') || muster.mayBeSet('token_file') || kairos.hasError('p2p.network_token')
  if (!isAlreadyReported) errors.push(missingTokenError(documents, kairos))
  return null
}

/** Builds the error for a missing token, pointing to where the user probably meant to set it. */
function missingTokenError(documents: readonly ConfigDocument[], kairos: ParsedKairosConfig): ConfigIssue {
  const mistypedKey = kairos.misspellingOf('p2p.network_token')
  if (mistypedKey !== null) {
    return {
      ...mistypedKey,
      message: 'this is not a Kairos key: did you mean `p2p.network_token`?',
      hint: 'move the token to that key',
    }
  }

  const [oldTokenError] = documents.flatMap((document) => legacyTokenBlockError(document) ?? [])
  if (oldTokenError !== undefined) return oldTokenError
  const kairosTokenLocation = kairos.locationOf('p2p.network_token')
  return {
    ...(kairosTokenLocation.file === null ? { ...NO_LOCATION, key: 'muster.token' } : kairosTokenLocation),
    message:
      kairosTokenLocation.file === null
        ? 'is missing: there is no network token, and no token_file'
        : 'is empty: there is no network token',
    hint: TOKEN_HINT,
  }
}
