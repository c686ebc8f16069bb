/**
 * Decides which installers may download the disk image, which contains the network token.
 *
 * Anyone on the network can send an installer's requests. Access is therefore granted to one IP address and one boot ID,
 * and a listed MAC address counts only if the requests really come from that MAC address.
 */
import { type Answer, PENDING_PROMPTS_MAX, PROMPT_TTL_MS, type Requester } from './questions.ts'

/**
 * Asks the user, in one question, whether these machines may be installed.
 * @param withdrawn aborts when the list of waiting machines changes
 */
export type ConfirmMachines = (
  machines: readonly Requester[],
  withdrawn: AbortSignal,
  answer: (isYes: boolean) => void,
) => void

export interface DiskAccessOptions {
  /** The MAC addresses and disk serial numbers that need no confirmation, in lower case. */
  readonly listed: readonly string[]
  /** Whether every machine gets the disk image. The server cannot verify that a machine's disk is blank. */
  readonly allowsAnyBlank: boolean
  /** Null if the command is not interactive. */
  readonly confirmMachines: ConfirmMachines | null
}

interface WaitingMachine {
  readonly requester: Requester
  isDeclined: boolean
  lastSeenAt: number
}

export class DiskAccess {
  readonly #options: DiskAccessOptions
  /** The boot ID that may download the disk image, by IP address. */
  readonly #granted = new Map<string, string>()
  readonly #waitingByAddress = new Map<string, WaitingMachine>()
  #openPrompt = new AbortController()

  constructor(options: DiskAccessOptions) {
    this.#options = options
  }

  isGranted({ address, bootId }: Pick<Requester, 'address' | 'bootId'>): boolean {
    return this.#options.allowsAnyBlank || this.#granted.get(address) === bootId
  }

  grant({ address, bootId }: Requester): void {
    this.#granted.set(address, bootId)
  }

  /** Answers an installer's request for access, which the installer repeats until the answer is yes. */
  answerTo(requester: Requester, serialNumbers: readonly string[], now: number): Answer {
    if (this.#isListed(requester, serialNumbers)) this.grant(requester)
    if (this.isGranted(requester)) return 'yes'
    if (this.#options.confirmMachines === null) return 'nobody'

    const waiting = this.#waitingByAddress.get(requester.address)
    if (waiting?.requester.bootId === requester.bootId) {
      waiting.lastSeenAt = now
      return waiting.isDeclined ? 'no' : 'wait'
    }

    if (waiting !== undefined || this.#waitingByAddress.size < PENDING_PROMPTS_MAX) {
      this.#waitingByAddress.set(requester.address, { requester, isDeclined: false, lastSeenAt: now })
      this.#askAgain()
    }
    return 'wait'
  }

  /** Removes the machines that have stopped asking from the prompt. */
  expire(now: number): void {
    const gone = [...this.#waitingByAddress].filter(([, { lastSeenAt }]) => now - lastSeenAt > PROMPT_TTL_MS)
    for (const [address] of gone) this.#waitingByAddress.delete(address)
    if (gone.some(([, { isDeclined }]) => !isDeclined)) this.#askAgain()
  }

  #isListed({ observedMac }: Requester, serialNumbers: readonly string[]): boolean {
    // Only MAC addresses contain colons, so a client cannot pass off a listed MAC address as a serial number.
    return this.#options.listed.some((entry) =>
      entry.includes(':') ? entry === observedMac : serialNumbers.includes(entry),
    )
  }

  /** Replaces the open prompt, so that an answer applies to exactly the machines that the user saw. */
  #askAgain(): void {
    this.#openPrompt.abort()
    this.#openPrompt = new AbortController()

    const undecided = [...this.#waitingByAddress.values()].filter(({ isDeclined }) => !isDeclined)
    if (undecided.length === 0) return

    const requesters = undecided.map(({ requester }) => requester)
    this.#options.confirmMachines?.(requesters, this.#openPrompt.signal, (isYes) => {
      for (const machine of undecided) {
        machine.isDeclined = !isYes
        if (!isYes) continue
        this.grant(machine.requester)
        this.#waitingByAddress.delete(machine.requester.address)
      }
    })
  }
}
