// Renders this node's OpenAPI document: its paths, the application's messages and events, and all types.
import { byId, el, put, request } from './dom.js';

const nameOf = (schema) => schema.$ref.split('/').pop();

// typeOf returns a readable description of a schema's type, as an array of strings and links.
function typeOf(schema) {
  if (schema.$ref) return [el('a', { href: `#${nameOf(schema)}` }, nameOf(schema))];
  if (schema.anyOf) return schema.anyOf.flatMap((one, i) => [i ? ' or ' : '', ...typeOf(one)]);
  if (schema.contentSchema) return ['string containing a JSON ', ...typeOf(schema.contentSchema)];
  if (schema.const) return [JSON.stringify(schema.const)];
  if (schema.enum) return [schema.enum.join(', ')];
  if (schema.items) return ['list of (', ...typeOf(schema.items), ')'];
  if (schema.additionalProperties) return ['map of ', ...typeOf(schema.additionalProperties)];
  if (schema.properties) {
    return ['{ ', ...Object.entries(schema.properties).flatMap(([name, s]) => [`${name}: `, ...typeOf(s), '; ']), '}'];
  }
  return [schema.format ?? schema.type ?? 'any JSON'];
}

function list(entries) {
  if (!entries.length) return '';
  return el(
    'dl',
    {},
    ...entries.flatMap(({ name, schema, required, description }) => [
      el('dt', {}, el('code', {}, name)),
      el(
        'dd',
        {},
        el('span', { class: 'aside' }, ...typeOf(schema), required ? '' : ', optional'),
        ` ${description ?? ''}`,
      ),
    ]),
  );
}

function bodies(label, content = {}) {
  return Object.entries(content).map(([media, { schema }]) =>
    el('p', {}, `${label}: `, ...(media === 'application/json' ? typeOf(schema) : [media])),
  );
}

function operation(path, method, op) {
  return el(
    'details',
    { id: op.operationId },
    el('summary', {}, el('code', {}, `${method.toUpperCase()} ${path}`), op.summary),
    list(op.parameters),
    ...bodies('Request', op.requestBody?.content),
    ...Object.entries(op.responses).flatMap(([status, { content }]) =>
      bodies(status === 'default' ? 'Error' : `Response ${status}`, content),
    ),
  );
}

function type(name, schema) {
  const fields = Object.entries(schema.properties ?? {}).map(([field, s]) => ({
    name: field,
    schema: s,
    required: schema.required?.includes(field),
    description: s.description,
  }));
  return el(
    'details',
    { id: name },
    el('summary', {}, el('code', {}, schema.properties?.type?.const ?? name)),
    el('p', {}, schema.description ?? ''),
    fields.length ? list(fields) : el('p', {}, ...typeOf(schema)),
    el('pre', {}, ...JSON.stringify(schema.examples[0], null, 2).split(/(?<=\n)/)),
  );
}

function show({ info, paths, components: { schemas } }) {
  document.title = `API of ${info.title}`;
  put(byId('title'), `API of ${info.title}, version ${info.version}`);
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, op]) => ({
      own: path.startsWith('/v1/app/'),
      node: operation(path, method, op),
    })),
  );
  const messages = schemas.Message.anyOf.map(nameOf);
  const events = (schemas.Event.anyOf ?? []).map(nameOf);
  const others = Object.keys(schemas).filter((name) => !messages.includes(name) && !events.includes(name));
  const types = (names) => names.map((name) => type(name, schemas[name]));
  byId('api').append(
    el('p', {}, info.description),
    el('h2', {}, 'Messages'),
    ...types(messages),
    el('h2', {}, 'Queries'),
    ...operations.filter((o) => o.own).map((o) => o.node),
    el('h2', {}, 'Events'),
    ...types(events),
    el('h2', {}, 'Paths'),
    ...operations.filter((o) => !o.own).map((o) => o.node),
    el('h2', {}, 'Types'),
    ...types(others),
  );
}

function openLinked() {
  const linked = byId(location.hash.slice(1));
  linked?.setAttribute('open', '');
  linked?.scrollIntoView();
}

// load fetches the document, and offers that copy for download, because a link to the node cannot send the token.
async function load() {
  const file = await (await request('/v1/openapi.json', 'application/json')).blob();
  Object.assign(byId('source'), { href: URL.createObjectURL(file), download: 'openapi.json' });
  return JSON.parse(await file.text());
}

addEventListener('hashchange', openLinked);
load()
  .then(show)
  .then(openLinked)
  .catch((e) => byId('api').append(el('p', { class: 'ill' }, `Failed to load the OpenAPI document: ${e.message}`)));
