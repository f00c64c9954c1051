// Incremental syntax highlighting for the script editor.

const SHELL =
  /(?<soft>(?<![^\s;|&()])#.*)|\\[^]|(?<ok>'[^']*'?|"[^"\\]*(?:\\[^][^"\\]*)*"?|(?<![<\d])<<-?\s*(['"]?)([A-Za-z_]\w*)\3.*(?:\n(?!\t*\4$).*)*)|(?<warn>\$(?:\w+|\{[^}]*\}|[?#!@*$-]))|(?<run>(?<![^\s;|&()`])(?:if|then|elif|else|fi|for|while|until|do|done|case|esac|function|return|exit|local|export|trap)(?![^\s;|&()`]))/gm;
const PYTHON =
  /(?<soft>#.*)|(?<ok>("""|''')[^]*?(?:\3|$(?![^]))|"(?:\\.|[^"\\\n])*"?|'(?:\\.|[^'\\\n])*'?)|(?<run>\b(?:and|as|assert|async|await|break|class|continue|def|del|elif|else|except|finally|for|from|global|if|import|in|is|lambda|not|or|pass|raise|return|try|while|with|yield|None|True|False)\b)/g;
const NONE = /(?!)/g;
const STEP = 4000;
const LOOKAHEAD = 200; // a token can depend on this many later characters

let cached = "";
let offsets = [0]; // token boundaries in `cached` where scanning can resume

const grammar = (text) => (/^#!.*python/.test(text) ? PYTHON : /^#!(?!.*sh\b)/.test(text) ? NONE : SHELL);

/** Return an offset before `from`, to avoid a full scan on each keystroke. */
function resumeAt(text, from) {
  let same = 0;
  while (same < from && text.charCodeAt(same) === cached.charCodeAt(same)) same += 1;
  offsets = offsets.filter((offset) => !offset || offset < same - LOOKAHEAD);
  cached = text;
  return offsets.at(-1);
}

/** Yield the CSS tone and text of each token in a range: `["ok", "'quoted'"]`. */
export function* tokenize(text, from, to) {
  const pattern = new RegExp(grammar(text));
  pattern.lastIndex = resumeAt(text, from);
  let at = from;
  for (const { 0: token, index, groups } of text.slice(0, to).matchAll(pattern)) {
    const end = index + token.length;
    if (end <= from) {
      if (end > offsets.at(-1) + STEP) offsets.push(end);
      continue;
    }
    const tone = Object.keys(groups).find((name) => groups[name]);
    const start = Math.max(index, from);
    yield ["", text.slice(at, start)];
    yield [tone, text.slice(start, end)];
    at = end;
  }
  yield ["", text.slice(at, to)];
}
