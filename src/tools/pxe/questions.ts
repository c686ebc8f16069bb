/**
 * What machines with used disks ask a person. A machine repeats its question every few seconds until it has an
 * answer, so it asks a server that was started again, too.
 *
 * Anybody on the network can ask in any machine's name. So an answer goes only to the very question that the person
 * read: the same words, from the same address and the same boot.
 */
import { isDeepStrictEqual } from 'node:util'

export interface Question {
  readonly card: string
  readonly address: string
  /** Random, and new with each boot of the machine. */
  readonly boot: string
  /** As the machine sent it: "Windows on nvme0n1 (512 GB, S5GXNF0R). Delete it?" */
  readonly text: string
}

/** `nobody`: there is no person to ask. */
export type Answer = 'yes' | 'no' | 'wait' | 'nobody'

/** @param withdrawn the machine no longer waits @param answer is called at most once */
export type AskPerson = (question: Question, withdrawn: AbortSignal, answer: (isYes: boolean) => void) => void

interface Asked {
  readonly question: Question
  readonly withdrawal: AbortController
  answer: Answer
  heardAt: number
}

/** A machine that has not repeated its question for so long was switched off. Two of its requests may time out first. */
const GONE_MS = 45_000
/** More than the machines of a cluster. */
const OPEN_MAX = 512

export class Questions {
  readonly #ask: AskPerson | null
  readonly #byCard = new Map<string, Asked>()

  constructor(ask: AskPerson | null) {
    this.#ask = ask
  }

  answerTo(question: Question, now: number): Answer {
    if (this.#ask === null) return 'nobody'
    const known = this.#byCard.get(question.card)
    if (known !== undefined && isDeepStrictEqual(known.question, question)) {
      known.heardAt = now
      return known.answer
    }
    this.withdraw(question.card)
    if (this.#byCard.size >= OPEN_MAX) return 'wait'
    const asked: Asked = { question, withdrawal: new AbortController(), answer: 'wait', heardAt: now }
    this.#byCard.set(question.card, asked)
    this.#ask(question, asked.withdrawal.signal, (isYes) => {
      asked.answer = isYes ? 'yes' : 'no'
    })
    return 'wait'
  }

  /** Forgets this machine's question, and its answer. */
  withdraw(card: string): void {
    this.#byCard.get(card)?.withdrawal.abort()
    this.#byCard.delete(card)
  }

  /** Withdraws the questions of machines that are gone. */
  look(now: number): void {
    for (const [card, { heardAt }] of this.#byCard) if (now - heardAt > GONE_MS) this.withdraw(card)
  }
}
