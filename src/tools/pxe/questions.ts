/**
 * Relays confirmation prompts from installers that found data on a disk. An installer repeats its prompt every few
 * seconds until it gets an answer, so prompts survive a server restart.
 *
 * Anyone on the network can impersonate a machine. An answer therefore applies only to the exact prompt that the user
 * saw: the same text, IP address and boot ID.
 */
import { isDeepStrictEqual } from 'node:util'

/** The installer that has sent a request. */
export interface Requester {
  /** The MAC address of the interface from which the machine booted, according to the installer. */
  readonly card: string
  /** The MAC address that this computer's ARP table has for `address`. Null if the machine is behind a router. */
  readonly observedMac: string | null
  readonly address: string
  /** The machine's random boot ID, which changes at each boot. */
  readonly bootId: string
}

export interface Question extends Requester {
  /** The installer's prompt, such as "Windows on nvme0n1 (512 GB, S5GXNF0R). Delete it?" */
  readonly text: string
}

/**
 * The reply to an installer that asks whether it may erase a disk, or download the image.
 * `wait` means that the user has not answered yet, and `nobody` that `muster image serve` is not running interactively.
 */
export type Answer = 'yes' | 'no' | 'wait' | 'nobody'

/**
 * Asks the user whether the installer may erase a machine's disk.
 * @param withdrawn aborts when the machine stops waiting for the answer
 * @param answer receives the user's decision, at most once
 */
export type ConfirmInstall = (
  question: Question,
  withdrawn: AbortSignal,
  answer: (isYes: boolean) => void,
) => void

interface PendingQuestion {
  readonly question: Question
  readonly withdrawal: AbortController
  answer: Answer
  lastSeenAt: number
}

/** A prompt expires if the machine does not repeat it within this time, which allows for two request timeouts. */
export const PROMPT_TTL_MS = 45_000
/** The maximum number of pending prompts. */
export const PENDING_PROMPTS_MAX = 512

export class InstallPrompts {
  readonly #confirm: ConfirmInstall | null
  readonly #byMac = new Map<string, PendingQuestion>()

  constructor(confirm: ConfirmInstall | null) {
    this.#confirm = confirm
  }

  answerTo(question: Question, now: number): Answer {
    if (this.#confirm === null) return 'nobody'

    const existingPrompt = this.#byMac.get(question.card)
    if (existingPrompt !== undefined && isDeepStrictEqual(existingPrompt.question, question)) {
      existingPrompt.lastSeenAt = now
      return existingPrompt.answer
    }

    this.withdraw(question.card)
    if (this.#byMac.size >= PENDING_PROMPTS_MAX) return 'wait'
    const newPrompt: PendingQuestion = {
      question,
      withdrawal: new AbortController(),
      answer: 'wait',
      lastSeenAt: now,
    }

    this.#byMac.set(question.card, newPrompt)
    this.#confirm(question, newPrompt.withdrawal.signal, (isYes) => {
      newPrompt.answer = isYes ? 'yes' : 'no'
    })
    return 'wait'
  }

  /** Discards the confirmation prompt of the machine with this MAC address, and any answer to it. */
  withdraw(mac: string): void {
    this.#byMac.get(mac)?.withdrawal.abort()
    this.#byMac.delete(mac)
  }

  /** Cancels the "erase this disk?" prompts of machines that have stopped polling for an answer. */
  expire(now: number): void {
    for (const [mac, { lastSeenAt }] of this.#byMac) {
      if (now - lastSeenAt > PROMPT_TTL_MS) this.withdraw(mac)
    }
  }
}
