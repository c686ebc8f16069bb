/** Defines how serious a part of the overview is. Each view has a colour for each tone. */

/** From the worst to the mildest. */
const TONES = ['bad', 'warn', 'plain'] as const
export type Tone = (typeof TONES)[number]

export interface Line {
  readonly label: string
  readonly text: string
  readonly tone: Tone
}

export const line = (label: string, text: string, tone: Tone = 'plain'): Line => ({ label, text, tone })

/** Sorts the worst first. */
export const byTone = (a: Pick<Line, 'tone'>, b: Pick<Line, 'tone'>): number =>
  TONES.indexOf(a.tone) - TONES.indexOf(b.tone)
