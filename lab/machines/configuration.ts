/** The common configuration of a lab's hosts, and its token. */

import { execa } from 'execa'
import { stringify } from 'yaml'
import type { DistributionKind } from '../../src/core/base/settings.ts'
import type { MusterProgram } from './program.ts'

export interface ConfigurationOptions {
  readonly token: string
  readonly distribution: DistributionKind
  /** Other keys under `muster.distribution:`. */
  readonly settings?: Readonly<Record<string, unknown>>
  readonly vpn?: { readonly mode?: 'wireguard' | 'none'; readonly cidr?: string; readonly names?: boolean }
  readonly discovery?: {
    readonly mdns?: boolean
    readonly dht?: boolean
    readonly peers?: readonly string[]
    readonly rendezvous?: readonly string[]
  }
  /** Other keys under `muster:`. */
  readonly more?: Readonly<Record<string, unknown>>
}

export function configuration(options: ConfigurationOptions): string {
  const { token, distribution, settings, vpn, discovery, more } = options
  return stringify({
    muster: {
      token,
      distribution: { kind: distribution, ...settings },
      ...(vpn === undefined ? {} : { vpn }),
      ...(discovery === undefined ? {} : { discovery }),
      ...more,
    },
  })
}

export async function newToken(program: MusterProgram, expect: number, network = 'lab'): Promise<string> {
  const [file, ...args] = program.argv
  const command = ['token', 'new', '--expect', String(expect), '--network', network]
  const { stdout } = await execa(file, [...args, ...command])
  return stdout.trim()
}
