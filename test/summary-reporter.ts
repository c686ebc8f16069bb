/** Prints only failures and totals, followed by the reasons for skipped tests and how to run them. */
import { DefaultReporter, type TestCase, type TestModule } from 'vitest/node'
import { REQUIREMENTS } from './requirements.ts'

const unmetRequirement = ({ tags }: TestCase): string | undefined =>
  REQUIREMENTS.find(({ name, skip }) => skip === true && tags.includes(name))?.description

function skipReason(test: TestCase): string {
  const requirement = unmetRequirement(test)
  if (requirement !== undefined) return `needs ${requirement}`
  if (test.meta().isNotApplicable === true) return 'does not apply to the implementation under test'
  const realSystem = /\[left out: (needs .*)\]$/.exec(test.name)?.[1]
  if (realSystem !== undefined) return `${realSystem} (see test/README.md)`
  const result = test.result()
  return (result.state === 'skipped' ? result.note : undefined) ?? 'filtered out, or its setup failed'
}

export class SummaryReporter extends DefaultReporter {
  readonly #footer: readonly string[]

  constructor(footer: readonly string[]) {
    super()
    this.#footer = footer
  }

  protected override printTestModule(module: TestModule): void {
    if (module.state() === 'failed') super.printTestModule(module)
  }

  override onTestRunEnd(...run: Parameters<DefaultReporter['onTestRunEnd']>): void {
    super.onTestRunEnd(...run)
    const [modules] = run
    const skipped = modules.flatMap(({ children }) => [...children.allTests('skipped')])
    const groups = [...Map.groupBy(skipped, skipReason)].toSorted(([, a], [, b]) => b.length - a.length)
    for (const [reason, { length }] of groups) this.log(`${String(length).padStart(5)} skipped: ${reason}`)
    if (skipped.some((test) => unmetRequirement(test) !== undefined)) {
      this.log(
        '\nTo run the tests that need root or a program, run the same command as root on Debian, outside a container.',
      )
      this.log('It installs the missing packages with apt-get.')
    }
    for (const line of this.#footer) this.log(line)
  }
}
