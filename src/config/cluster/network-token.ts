/** Reads the network token in muster's or EdgeVPN's format, and detects public, weak or exposed tokens. */
import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem, ProblemCode } from '../../core/base/problem.ts'
import { parseToken, type Token, TokenError, tokenFromEdgeVpn } from '../../core/base/token.ts'
import { ConfigError, type ConfigIssue, type ConfigLocation, formatLocation } from '../config-error.ts'
import type { ParsedKairosConfig } from '../kairos/kairos-blocks.ts'
import type { MusterBlock } from '../merging/muster-block.ts'
import { readConfigFile, resolveRelativeToFile, TOKEN_BYTES_MAX } from '../reading/config-files.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { type EdgevpnToken, networkLabel, readEdgevpnToken } from '../reading/edgevpn.ts'
import { withoutComments } from '../reading/pasted-text.ts'
import { extractToken, tokenAsWritten } from '../reading/pasted-token.ts'
import { containsToken } from '../reading/secrecy.ts'

/** The network name to use when a Kairos configuration sets none. */
const DEFAULT_NETWORK_NAME = 'kairos'

/** The unparsed token and its location in the configuration. The text is secret. */
export interface TokenText {
  readonly text: string
  readonly location: ConfigLocation
  /**
   * Whether the token comes from the Kairos `p2p:` block. If so, `p2p.network_id` must match the token's network name.
   */
  readonly isKairos: boolean
}

export interface ConfiguredToken {
  readonly token: Token
  /** Whether the token was derived from an EdgeVPN token. */
  readonly isForeign: boolean
  /**
   * The truncated tokens that earlier releases read from a line-wrapped EdgeVPN token. Existing clusters may use them.
   * Release 0536c11 read only the first line, and 3613af61 dropped the end of a quoted-printable token.
   */
  readonly truncatedTokens: readonly Token[]
  /** Set if anyone can know the token, because it is published or short. Such a token must not form a cluster. */
  readonly weakTokenIssue: ConfigIssue | null
}

/** Every token that the examples and the manual had up to 0.9.0 uses the SHA-256 hash of this text as its secret. */
const EXAMPLE_SEED = 'muster: an example, not a secret'

const isExample = (token: Token): boolean =>
  Buffer.from(token.secret.reveal()).equals(createHash('sha256').update(EXAMPLE_SEED).digest())

/** Matches text that is probably an EdgeVPN token whose beginning was cut off. */
const LONG_BASE64 = /^[A-Za-z0-9+/=\s]{100,}$/

const NEW_TOKEN_HINT = 'generate a token with `muster token new --expect N --network NAME`'

/**
 * Refuses a public or guessable token in the configuration of a new machine. A pinned token passes, because it can only
 * join an existing cluster. Never call this for a member, which must start so that its cluster can rotate the token.
 */
export function refuseWeakToken({
  token,
  weakTokenIssue,
}: Pick<ConfiguredToken, 'token' | 'weakTokenIssue'>): void {
  if (weakTokenIssue !== null && token.pin === null) throw new ConfigError([weakTokenIssue])
}

export function readTokenFile(
  configuredPath: string,
  location: ConfigLocation,
  errors: ConfigIssue[],
  warnings: HostProblem[],
): TokenText | null {
  const file = resolveRelativeToFile(location.file, configuredPath)
  if (containsToken(configuredPath)) {
    errors.push({
      ...location,
      message: 'the value is a token, not the name of a file',
      hint: 'save the token in a file, and set this key to the file’s path',
    })
    return null
  }

  const source = readConfigFile(file, false, errors, location, TOKEN_BYTES_MAX)
  if (source === null) return null

  const text = withoutComments(source.text)
  if (text === '') {
    const hint = 'write this network’s token into it, the same as on the other machines'
    errors.push({ file, line: null, key: null, message: 'contains no token', hint })
    return null
  }

  if (source.isWorldReadable) warnings.push(worldReadableWarning(file))
  const line = source.text.split('\n').indexOf(text.split('\n')[0] ?? '') + 1
  return { text, location: { file, line, key: null }, isKairos: false }
}

export function publicFileWarnings(
  documents: readonly ConfigDocument[],
  blocks: readonly MusterBlock[],
  kairos: ParsedKairosConfig,
): HostProblem[] {
  const tokenFiles = new Set<string | null>([
    ...blocks.filter(({ values }) => values.token !== undefined).map(({ document }) => document.file),
    kairos.locationOf('p2p.network_token').file,
  ])
  return documents
    .filter(({ file, isPublic }) => isPublic && tokenFiles.has(file))
    .map(({ file }) => worldReadableWarning(file))
}

const worldReadableWarning = (file: string): HostProblem => ({
  code: 'config.token-readable',
  message: `${file} contains the network token, and every user of this machine can read it`,
  hint: `chmod 600 ${file}`,
})

/** Records a warning. Its location is that of the token, unless another is passed. */
type TokenWarn = (code: ProblemCode, message: string, hint: string, location?: ConfigLocation) => void

/** Parses a muster or EdgeVPN token. @param kairos supplies the network name if the token has none */
export function readToken(
  { text: rawText, location }: TokenText,
  kairos: ParsedKairosConfig | null,
  errors: ConfigIssue[],
  warnings: HostProblem[],
): ConfiguredToken | null {
  const warn: TokenWarn = (code, message, hint, warningLocation = location) => {
    warnings.push({
      code,
      message: `${formatLocation(warningLocation)}: ${message}`,
      hint,
    })
  }

  const text = extractToken(rawText)
  const edgevpnToken = readEdgevpnToken(text)
  if (edgevpnToken !== null) warnAboutEdgevpnToken(edgevpnToken, warn)
  const parsed =
    edgevpnToken === null
      ? readMusterToken(text, location, errors)
      : convertEdgevpnToken(edgevpnToken, rawText, kairos, warn)
  if (parsed === null) return null
  if (!(edgevpnToken?.isWeak ?? isExample(parsed.token))) return { ...parsed, weakTokenIssue: null }

  const weakness = `this token ${edgevpnToken === null ? '' : 'is too short or '}comes from a public example`
  warn(
    'config.weak-token',
    `${weakness}, so anyone can use it to join a cluster and to decrypt its backups`,
    `in a running cluster, run \`muster token rotate\`, and put the new token here; for a new cluster, ${NEW_TOKEN_HINT}`,
  )
  const weakTokenIssue = {
    ...location,
    message: `${weakness}, so it cannot form a cluster`,
    hint: `${NEW_TOKEN_HINT}; \`muster snapshot recover --token-file FILE\` still opens backups of the old token. For an existing cluster, use the token that \`muster token rotate\` prints`,
  }
  return { ...parsed, weakTokenIssue }
}

type ParsedToken = Omit<ConfiguredToken, 'weakTokenIssue'>

function readMusterToken(text: string, location: ConfigLocation, errors: ConfigIssue[]): ParsedToken | null {
  try {
    return { token: parseToken(text), isForeign: false, truncatedTokens: [] }
  } catch (error) {
    if (!(error instanceof TokenError)) throw error
    if (LONG_BASE64.test(text)) {
      const message = 'the value is not a network token: EdgeVPN’s begin with b3Rw, and muster’s with muster1'
      errors.push({ ...location, message, hint: 'copy the whole token again' })
      return null
    }
    errors.push({
      ...location,
      message: `the value is not a network token: ${error.message}`,
      hint: error.hint,
    })
    return null
  }
}

function warnAboutEdgevpnToken(edgevpnToken: EdgevpnToken, warn: TokenWarn): void {
  warn(
    'config.edgevpn-token',
    'this is an EdgeVPN token: muster uses its secret, but cannot talk to nodes that run EdgeVPN',
    `use this token only for nodes that run muster, or ${NEW_TOKEN_HINT}`,
  )

  if (edgevpnToken.missingFields.length > 0) {
    const message = `parts of the token are missing (${edgevpnToken.missingFields.join(', ')}): it was cut off`
    warn(
      'config.cut-token',
      message,
      'copy the whole token: this machine cannot join machines that have the complete token',
    )
  }
}

/** Derives a muster token from an EdgeVPN token and the Kairos network ID. */
function convertEdgevpnToken(
  edgevpnToken: EdgevpnToken,
  rawText: string,
  kairos: ParsedKairosConfig | null,
  warn: TokenWarn,
): ParsedToken {
  const networkId = kairos?.draft.networkId ?? null
  const network = networkLabel(networkId ?? DEFAULT_NETWORK_NAME)
  if (networkId !== null && network !== networkId) {
    warn(
      'config.network-name',
      `the network name was normalised to ${network}, because names are limited to 63 characters from a-z, 0-9 and -`,
      'nothing needs to be done: every machine derives the same name',
      kairos?.locationOf('p2p.network_id'),
    )
  }

  // Different Kairos network IDs, such as `Shop_1` and `shop-1`, can normalise to the same network name. Include the
  // original ID when deriving the token's secret, so that such networks still form separate clusters.
  const extraMaterial = networkId === null || network === networkId ? [] : [networkId]

  const deriveToken = ({ keyMaterial }: EdgevpnToken): Token =>
    tokenFromEdgeVpn([...keyMaterial, ...extraMaterial], null, network)

  const truncatedTokens = [rawText.split('\n')[0]?.trim() ?? '', tokenAsWritten(rawText)]
    .flatMap((part) => readEdgevpnToken(part) ?? [])
    .filter(({ keyMaterial }) => !isDeepStrictEqual(keyMaterial, edgevpnToken.keyMaterial))
  return {
    token: deriveToken(edgevpnToken),
    isForeign: true,
    truncatedTokens: truncatedTokens.map(deriveToken),
  }
}
