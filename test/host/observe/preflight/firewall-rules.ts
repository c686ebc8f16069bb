/** Rules for nftables chains with the policy `drop` that let a cluster work. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { defined } from '../../../defined.ts'

const manual = readFileSync(join(import.meta.dirname, '../../../../docs/network.md'), 'utf8')
const rulesOfManual = (chain: string): string =>
  defined(new RegExp(`# nftables: ${chain} chain.*\\n(.*)`).exec(manual)?.[1])

export const NFTABLES_OF_MANUAL = { input: rulesOfManual('input'), forward: rulesOfManual('forward') }

export const acceptMeshByDestination = (lan: string): string =>
  `ip saddr ${lan} accept; ip daddr 10.86.0.0/16 accept; ip saddr 10.42.0.0/15 accept`
