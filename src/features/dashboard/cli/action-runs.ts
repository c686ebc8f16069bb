/** Runs the actions that the user has confirmed, and keeps their progress and outcome. */

import { findMachines } from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { DRAIN_TTL_MS } from '../../../core/departure-drain.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { DashboardAction } from './actions.ts'

const FINISHED_RUNS_MAX = 64

/** An action's form, with the values that the user has entered so far. */
export interface ActionForm {
  readonly action: DashboardAction
  readonly path: string
  readonly values: URLSearchParams
}

export interface ActionRun {
  /** The path of the run's page. It contains the ID of the form, so that submitting a form twice starts one run. */
  readonly path: string
  readonly form: ActionForm
  readonly cancellation: AbortController
  /** What the command would have printed last on stderr, such as what a drain waits for. */
  note: string | null
  /** Null while the action is running. */
  outcome: { readonly message: string } | { readonly error: unknown } | null
}

/** The runs of all clusters by path, oldest first. */
export type ActionRuns = Map<string, ActionRun>

/** @param execute carries out the action with a context that reports to the run, and returns the result's text */
export async function runAction(
  runs: ActionRuns,
  path: string,
  form: ActionForm,
  context: Context,
  execute: (context: Context) => Promise<string>,
): Promise<void> {
  const finishedRuns = [...runs.values()].filter(({ outcome }) => outcome !== null)
  for (const oldRun of finishedRuns.slice(0, -FINISHED_RUNS_MAX)) runs.delete(oldRun.path)

  const run: ActionRun = { path, form, cancellation: new AbortController(), note: null, outcome: null }
  runs.set(path, run)
  run.outcome = await execute(contextOfRun(run, context)).then(
    (message) => ({ message }),
    (error: unknown) => ({ error }),
  )
}

/**
 * Stops the action before its next command, if the user cancels it or presses Ctrl-C. A command that was already sent is
 * awaited, because only its answer tells whether the cluster has carried it out.
 */
function contextOfRun(run: ActionRun, context: Context): Context {
  const signal = AbortSignal.any([run.cancellation.signal, context.io.stopSignal()])

  const throwIfCancelled = (): void => {
    if (!signal.aborted) return
    throw new CliError(
      'MUSTER_E_DECLINED',
      'the action was cancelled',
      `a machine that it was draining returns to service in about ${DRAIN_TTL_MS / 1_000} s`,
    )
  }

  const unlessCancelled =
    <Args extends unknown[], Answer>(send: (...args: Args) => Promise<Answer>) =>
    async (...args: Args): Promise<Answer> => {
      throwIfCancelled()
      return await send(...args)
    }

  return {
    ...context,
    printNote(note) {
      run.note = note
    },
    connect(options) {
      const client = context.connect(options)
      return {
        ...client,
        image: (request) => client.image(request, signal).finally(throwIfCancelled),
        uploadPiece: unlessCancelled(client.uploadPiece),
        order: unlessCancelled(client.order),
      }
    },
  }
}

/** Returns the IDs of the machines that a form names. */
export const machinesOfForm = ({ action, values }: ActionForm, { nodes }: StatusDocument): string[] =>
  action.fields.flatMap(({ name, kind }) =>
    kind === 'machine' ? findMachines(values.get(name) ?? '', nodes).map(({ id }) => id) : [],
  )
