// The space-time diagram of the latest frames. Time runs to the right, one frame to a column.

const MARKS = {
  leader: "★", decide: "✓", result: "●", timer: "◇", crash: "✕", fault: "▲", action: "▷",
  violation: "⚠",
};
const LEGEND = "★ elected  ✓ decides  ● result  ◇ timer  ✕ crash or loss  ▲ fault  ▷ action  ⚠ violation";
const COLUMNS_MAX = 48, COLUMN_MIN = 13, LEFT = 40;

function diagram(moment, side, page, width) {
  const [places, placeOf] = placesOf(side);
  const lane = places.length > 12 ? 14 : 17;
  const height = (places.length + 1) * lane;
  const columns = Math.max(8, Math.min(COLUMNS_MAX, Math.floor((width - LEFT) / COLUMN_MIN)));
  const { index } = moment;
  const start = Math.max(index - columns + 1, moment.first);
  const column = (width - LEFT - 8) / columns;
  const x = (at) => LEFT + (at - start + 0.5) * column;
  const y = (id) => (id ? places.indexOf(placeOf(id)) + 1.3 : 0.45) * lane;
  const frames = moment.frames.slice(start - moment.first);

  const lanes = places.flatMap((place) => {
    const number = side.nodes.findIndex((node) => node.id === place.id);
    const level = y(place.id);
    const line = (from, to, kind) =>
      svg("line", { class: classes("lane", kind), x1: from, x2: to, y1: level, y2: level });
    const spans = frames.slice(0, -1).flatMap((_, at) => {
      const status = side.statuses[start - moment.first + at][number];
      return ["leader", "down"].includes(status) ? [line(x(start + at), x(start + at + 1), status)] : [];
    });
    const name = svg("text", { class: "name", x: LEFT - 5, y: level }, (place.label ?? place.id).slice(0, 5));
    return [name, line(LEFT, width), ...spans];
  });

  const isCrowd = crowds(side.messages.filter((message) => isInFlight(message, index)));
  const arrows = side.messages.flatMap((message) => {
    const isOpen = isInFlight(message, index);
    if (message.sent > index || (!isOpen && message.ended < start)) return [];
    if (placeOf(message.from) === placeOf(message.to)) return [];
    const [x1, y1, target] = [x(message.sent), y(message.from), y(message.to)];
    const isLost = !isOpen && message.lost;
    const end = isOpen ? index + 0.5 : Math.max(message.ended, message.sent + 0.7);
    const [x2, y2] = [x(end), isOpen || isLost ? y1 + (target - y1) * 0.6 : target];
    const hidden = Math.max(0, (LEFT - x1) / (x2 - x1));
    return svg("g", {
      class: "pick", style: lookOf(message.type).style,
      click: () => page.select(side, { message: message.number }),
    },
      svg("title", {}, `${message.type} from ${message.from} to ${message.to}`),
      svg("line", {
        class: classes("arrow", isOpen && "open", isCrowd(message) && "faint"),
        x1: x1 + (x2 - x1) * hidden, y1: y1 + (y2 - y1) * hidden, x2, y2,
      }),
      isLost && svg("text", { class: "sign", x: x2, y: y2, style: "font-size: 8px" }, "✕"));
  });

  const marks = frames.flatMap((frame, at) => {
    if (frame.side !== side.at) return [];
    const where = { transform: `translate(${x(start + at)} ${y(frame.node)})` };
    return svg("g", { class: "pick", ...where, click: () => page.go(start + at) },
      svg("title", {}, frame.title),
      frame.mark ? svg("text", { class: "mark" }, MARKS[frame.mark]) : svg("circle", { class: "dot", r: 2.5 }));
  });

  const attributes = { class: "diagram", height, role: "img", "aria-label": "Space-time diagram" };
  const cursor = svg("line", { class: "cursor", x1: x(index), x2: x(index), y1: 0, y2: height });
  return [svg("svg", attributes, cursor, lanes, arrows, marks), el("p", { class: "legend" }, LEGEND)];
}
