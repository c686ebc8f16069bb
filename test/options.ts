/** The environment variables that change how tests run. test/README.md describes them. */

export const TEST_SEED: number = Number(process.env.TEST_SEED ?? 1)
export const TEST_LONG: boolean = process.env.TEST_LONG === '1'
export const TEST_TRACE: boolean = process.env.TEST_TRACE === '1'
export const LEDGER_STEPS: string | undefined = process.env.LEDGER_STEPS
