/** What a person sees before a new era. */
import type { Digest } from '../base/ids.ts'

export interface SurveyNode {
  readonly id: string
  readonly name: string
  readonly role: 'server' | 'agent'
  readonly answers: boolean
  readonly plan: { readonly term: number; readonly index: number } | null
  /** Code of what keeps it from voting; null if it votes. */
  readonly blocked: string | null
  readonly datastore: {
    readonly epoch: number
    readonly healthy: boolean
    /** Last log entry. */
    readonly logIndex: number | null
  } | null
}

export interface EraProposal {
  readonly id: Digest
  /** new: begins here. confirm: another survivor proposes it. follow: it began without this node. */
  readonly kind: 'new' | 'confirm' | 'follow'
  readonly survivors: readonly string[]
  readonly dropped: readonly string[]
  /** Whose data the datastore continues from. */
  readonly source: string | null
  /** Last plan before the new era. */
  readonly plan: { readonly term: number; readonly index: number }
  /** Including this one. An operator's signature replaces them. */
  readonly waitsFor: readonly string[]
  readonly consequences: readonly string[]
}

export interface RecoverySurvey {
  readonly era: Digest | null
  readonly nodes: readonly SurveyNode[]
  readonly proposal: EraProposal | null
  readonly refused: { readonly message: string; readonly hint: string } | null
}
