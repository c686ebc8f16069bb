/** Collects the environment variables that select the proxy and the CAs for connections that leave the cluster. */

export type Variables = Readonly<Record<string, string | undefined>>

/** The variables that name a PEM file of CA certificates. muster sets the first one from `origin.ca_file`. */
export const CA_FILE_VARIABLES = ['ORIGIN_CA_FILE', 'CURL_CA_BUNDLE', 'SSL_CERT_FILE'] as const

/** Each setting with all its spellings. */
const SETTINGS: readonly (readonly string[])[] = [
  ...['HTTP_PROXY', 'HTTPS_PROXY', 'ALL_PROXY', 'NO_PROXY'].map((name) => [name, name.toLowerCase()]),
  ...['CURL_CA_BUNDLE', 'SSL_CERT_FILE', 'SSL_CERT_DIR', 'NODE_EXTRA_CA_CERTS'].map((name) => [name]),
]

export const OUTBOUND_NAMES: readonly string[] = SETTINGS.flat()

/** Takes each setting from the first source that has it. An empty value therefore overrides the later sources. */
export function outboundVariables(...sources: readonly Variables[]): Record<string, string> {
  return Object.fromEntries(
    SETTINGS.flatMap((spellings) => {
      const source =
        sources.find((variables) => spellings.some((name) => variables[name] !== undefined)) ?? {}
      return spellings.flatMap((name) => (source[name] ? [[name, source[name]]] : []))
    }),
  )
}
