/** Checks and renders the forms of the dashboard's actions. A form always comes back with the values that it was sent. */

import { randomUUID } from 'node:crypto'
import { html } from 'hono/html'
import { REASON_LENGTH_MAX } from '../../../cli/framework/cluster-command.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { type Html, renderWithCode } from '../markup.ts'
import { type ActionForm, machinesOfForm } from './action-runs.ts'
import { type ActionField, type DashboardAction, field } from './actions.ts'
import { errorHtml, linkButton } from './layout.ts'

/** The error of each invalid field, by the field's name. */
export type FieldErrors = ReadonlyMap<string, unknown>

export async function checkFields(
  { action, values }: ActionForm,
  status: StatusDocument,
  client: DaemonClient,
): Promise<FieldErrors> {
  const errors = new Map<string, unknown>()
  for (const { name, check } of action.fields) {
    const value = values.get(name)
    try {
      if (value) await check?.(value, status, client)
    } catch (error) {
      errors.set(name, error)
    }
  }
  return errors
}

export const isComplete = ({ action, values }: ActionForm): boolean =>
  action.fields.every(({ name, isOptional }) => isOptional || values.get(name))

/** Identifies the cluster and the machines or rollouts that a form is about, which can change while the form is open. */
export function formSubject(form: ActionForm, status: StatusDocument): string {
  const machines = machinesOfForm(form, status)
  const rollouts = [status.rollout, status.beside].flatMap((candidate) =>
    candidate === null ? [] : `${candidate.kind}-${candidate.number}`,
  )
  return [status.cluster.id, ...(machines.length > 0 ? machines : rollouts)].join()
}

const flagFields = ({ flags }: DashboardAction): ActionField[] =>
  Object.entries(flags).map(([name, label]) => field(name, label, 'flag'))

export const hiddenInput = (name: string, value: string | null): Html =>
  value ? html`<input type="hidden" name="${name}" value="${value}">` : html``

function renderInput(
  { name, label, kind, isOptional }: ActionField,
  values: URLSearchParams,
  error: Html | null,
): Html {
  const help = html`<small>${renderWithCode(label)}</small>`
  if (kind === 'flag') {
    return html`<label><input type="checkbox" name="${name}" value="on"${values.has(name) ? html` checked` : ''}> ${name} ${help}</label>`
  }

  const attributes = [
    kind === 'machine' && html` list="machines"`,
    !isOptional && html` required`,
    error !== null && html` aria-invalid="true" aria-describedby="error-${name}" autofocus`,
  ]
  return html`<label>${name} ${help}<input name="${name}" value="${values.get(name)}" autocomplete="off"${attributes}></label>
${error && html`<div id="error-${name}">${error}</div>`}`
}

/** Renders the form that asks for an action's arguments. Submitting it changes nothing. */
export function renderEntryForm(
  { action, path, values }: ActionForm,
  errors: FieldErrors,
  status: StatusDocument | null,
  cluster: string | null,
): Html {
  const errorOf = (name: string): Html | null =>
    errors.has(name) ? errorHtml(errors.get(name), cluster) : null

  return html`<form action="${path}">
${[...action.fields, ...flagFields(action)].map((input) => renderInput(input, values, errorOf(input.name)))}
${hiddenInput('why', values.get('why'))}
<datalist id="machines">${status?.nodes.map(({ name, role }) => html`<option value="${name}">${role}</option>`)}</datalist>
<button>Next</button></form>`
}

/** Renders the form that starts an action. Its arguments can be edited in place only if all of them are optional. */
export function renderConfirmationForm(
  form: ActionForm,
  question: readonly string[],
  status: StatusDocument,
  { token, cluster }: { readonly token: string; readonly cluster: string | null },
): Html {
  const { action, path, values } = form
  const hasFixedFields = action.fields.some(({ isOptional }) => !isOptional)
  const fixedValues = action.fields.flatMap(({ name }): [string, string][] => {
    const value = values.get(name)
    return hasFixedFields && value ? [[name, value]] : []
  })
  const inputs = [...(hasFixedFields ? [] : action.fields), ...flagFields(action)]
  const editQuery = new URLSearchParams([...values].filter(([name]) => name !== 'token'))

  return html`<dl>${[['cluster', cluster ?? status.cluster.network], ...fixedValues].map(([name, value]) => html`<dt><small>${name}</small></dt><dd>${value}</dd>`)}</dl>
${hasFixedFields ? linkButton(`${path}?edit&${editQuery}`, 'Change') : ''}
${question.length === 0 ? '' : html`<pre id="question">${renderWithCode(question.join('\n'))}</pre>`}
<form method="post" action="${path}">
${hiddenInput('token', token)}${hiddenInput('answer', randomUUID())}${hiddenInput('subject', formSubject(form, status))}
${fixedValues.map(([name, value]) => hiddenInput(name, value))}
${inputs.map((input) => renderInput(input, values, null))}
<label>reason <small>optional; recorded in the cluster’s history</small><input name="why" value="${values.get('why')}" maxlength="${REASON_LENGTH_MAX}" autocomplete="off"></label>
<button>Continue</button></form>`
}
